package redis

import (
	"fmt"
	"math"
	"math/big"
	"math/bits"
	"strconv"
	"strings"
	"sync"
)

// parseFloat parses a number as C does: "inf" and "0x10" are valid, and "1_000" is not. On overflow
// it returns an infinity and strconv.ErrRange.
func parseFloat(text string) (float64, error) {
	const bytesMax = 1024
	if len(text) > bytesMax || strings.Contains(text, "_") {
		return 0, strconv.ErrSyntax
	}
	if strings.ContainsAny(text, "xX") && !strings.ContainsAny(text, "pP") {
		text += "p0"
	}
	f, err := strconv.ParseFloat(text, 64)
	if math.IsNaN(f) {
		return 0, strconv.ErrSyntax
	}
	return f, err
}

// formatScore formats a number as Redis does.
func formatScore(f float64) string {
	switch {
	case f < 0:
		return "-" + formatScore(-f)
	case math.IsInf(f, 0):
		return "inf"
	case f == math.Trunc(f) && f <= 1<<62:
		return strconv.FormatInt(int64(f), 10)
	}
	n, last := shortDigits(f)
	digits := strconv.FormatUint(n, 10)
	point := len(digits) + last // the number of digits before the decimal point
	switch {
	case last >= 0 && last < 8:
		return digits + strings.Repeat("0", last)
	case last >= 0 || last <= -7 && (point < -2 || point > 4):
		return fmt.Sprintf("%se%+d", strings.TrimSuffix(digits[:1]+"."+digits[1:], "."), point-1)
	case point > 0:
		return digits[:point] + "." + digits[point:]
	}
	return "0." + strings.Repeat("0", -point) + digits
}

// extended is the number m × 2^e.
type extended struct {
	m uint64
	e int
}

// multiply returns the upper half of the product, rounded.
func (a extended) multiply(b extended) extended {
	high, low := bits.Mul64(a.m, b.m)
	return extended{high + low>>63, a.e + b.e + 64}
}

// powersOfTen holds every powerStep-th power of ten from 10^powerFirst on.
var powersOfTen = sync.OnceValue(func() (powers []extended) {
	for n := powerFirst; n < -powerFirst; n += powerStep {
		exact, _ := new(big.Rat).SetString(fmt.Sprint("1e", n))
		f := new(big.Float).SetPrec(64).SetRat(exact)
		e := f.MantExp(nil) - 64
		m, _ := f.SetMantExp(f, -e).Uint64()
		powers = append(powers, extended{m, e})
	}
	return powers
})

const powerFirst, powerStep = -348, 8

// shortDigits returns a positive f as digits × 10^last, by Loitsch's algorithm Grisu2. Redis uses it. In
// about one case of a thousand it ends in other digits than package strconv.
func shortDigits(f float64) (digits uint64, last int) {
	const hidden = 1 << 52
	raw := math.Float64bits(f)
	v := extended{raw % hidden, max(int(raw/hidden), 1) - 1075}
	if raw >= hidden {
		v.m += hidden
	}
	// All numbers between low and high parse to f.
	shift := bits.LeadingZeros64(2*v.m + 1)
	e, half := v.e-1-shift, uint64(1)<<shift
	v = extended{2 * v.m << shift, e}
	high, low := extended{v.m + half, e}, extended{v.m - half, e}
	if raw%hidden == 0 {
		low.m += half / 2
	}
	// Choose a power of ten that leaves 32 to 60 fractional bits.
	powers := powersOfTen()
	i := (int(float64(-e-len(powers))*math.Log10(2)) - powerFirst) / powerStep
	for e+powers[i].e+64 < -60 {
		i++
	}
	for e+powers[i].e+64 > -32 {
		i--
	}
	high = high.multiply(powers[i])
	high.m--
	digits, last = cutDigits(high, high.m-low.multiply(powers[i]).m-1, high.m-v.multiply(powers[i]).m)
	return digits, last - powerFirst - i*powerStep
}

// cutDigits returns the fewest leading digits of high that are within width of it, rounded towards
// the number that is distance below it.
func cutDigits(high extended, width, distance uint64) (digits uint64, last int) {
	one := uint64(1) << -high.e
	whole, rest := high.m>>-high.e, high.m%one
	round := func(rest, unit uint64) uint64 {
		for rest < distance && width-rest >= unit && (rest+unit < distance || distance-rest > rest+unit-distance) {
			digits, rest = digits-1, rest+unit
		}
		return digits
	}
	last = 9
	for unit := uint64(1e9); unit > 0; unit, last = unit/10, last-1 {
		if left := whole%unit*one + rest; left <= width {
			digits = whole / unit
			return round(left, unit*one), last
		}
	}
	for digits = whole; ; last-- {
		rest, width, distance = rest*10, width*10, distance*10
		if digits, rest = digits*10+rest/one, rest%one; rest < width {
			return round(rest, one), last
		}
	}
}
