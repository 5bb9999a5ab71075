package lua

import (
	"cmp"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// blanks are the characters that C skips around a number.
const blanks = " \t\n\v\f\r"

// numberBytesMax bounds the text of a number.
const numberBytesMax = 400

// toNumber converts a number or a numeric string to a number.
func toNumber(v Value) (float64, bool) {
	switch v := v.(type) {
	case float64:
		return v, true
	case string:
		return parseNumber(strings.Trim(v, blanks))
	}
	return 0, false
}

// parseNumber parses all of text like C's strtod.
func parseNumber(text string) (float64, bool) {
	digits := strings.TrimLeft(text, "+-")
	if digits == "" || len(text)-len(digits) > 1 || !strings.Contains("0123456789.iInN", digits[:1]) {
		return 0, false
	}
	if len(text) > numberBytesMax && strings.Trim(text, "0123456789+-.eExX") != "" {
		return 0, false
	}
	lower := strings.ToLower(digits)
	if len(text) > numberBytesMax || strings.Contains(text, "\x00") || strings.HasPrefix(lower, "nan(") ||
		lower == "nan" && digits != text {
		Abort(ReasonNumber, "converting %.20q to a number is not supported", text)
	}
	if strings.HasPrefix(lower, "0x") && !strings.Contains(lower, "p") {
		text += "p0" // Go needs the exponent
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, (err == nil || math.IsInf(n, 0)) && !strings.Contains(text, "_")
}

// ToString converts a string or a number to a string.
func ToString(v Value) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case float64:
		if math.IsInf(v, 0) {
			return strings.ToLower(strings.TrimPrefix(fmt.Sprint(v), "+")), true
		}
		if v != v {
			Abort(ReasonNumber, "the text of NaN is not supported: it depends on the processor")
		}
		return strconv.FormatFloat(v, 'g', 14, 64), true
	}
	return "", false
}

// pow rounds integer powers correctly, as the C library does and package math does not.
func (r *run) pow(x, y float64) float64 {
	const exponentMax, bits = 1 << 20, 192
	rough := math.Pow(x, y)
	if y != math.Trunc(y) || math.Abs(y) > exponentMax || rough == 0 || math.IsInf(rough, 0) || rough != rough || y == 0 {
		return rough
	}
	result, square := big.NewFloat(1).SetPrec(bits), big.NewFloat(x).SetPrec(bits)
	for n := int(math.Abs(y)); n > 0; n >>= 1 {
		r.chargeSteps(4)
		if n&1 != 0 {
			result.Mul(result, square)
		}
		square.Mul(square, square)
	}
	if y < 0 {
		result.Quo(big.NewFloat(1), result)
	}
	n, _ := result.Float64()
	return n
}

// stringFormat is string.format for %d, %i, %u, %s, %f, %g, %e, %x, %X and %%, with flags and, of at
// most two digits each, width and precision.
func (r *run) stringFormat(layout string, args []Value) string {
	var b strings.Builder
	for layout != "" {
		plain, rest, found := strings.Cut(layout, "%")
		r.chargeMemory(len(plain))
		b.WriteString(plain)
		if !found {
			break
		}
		r.chargeSteps(10)
		if layout, found = strings.CutPrefix(rest, "%"); found {
			b.WriteByte('%')
			continue
		}
		option := formatOption.FindStringSubmatch(rest)
		if option == nil {
			Abort(ReasonFormat, "invalid or unsupported option in 'format'")
		}
		r.chargeMemory(formatBytesMax)
		piece := formatValue(option[1], option[2], option[3], option[4], args)
		r.chargeMemory(len(piece))
		b.WriteString(piece)
		layout, args = rest[len(option[0]):], args[1:]
	}
	return b.String()
}

var formatOption = regexp.MustCompile(`^([-+ 0]{0,5})(\d{0,2})(\.\d{0,2})?([diusfgexX])`)

// formatBytesMax bounds the length of a formatted number: 1e308 has 309 digits before its point.
const formatBytesMax = 512

// formatValue formats the first of args as C's printf does.
func formatValue(flags, width, precision, verb string, args []Value) string {
	if verb == "s" {
		return formatString(flags, width, precision, stringArg(args, 0))
	}
	n := numberArg(args, 0)
	switch verb {
	case "f", "g", "e":
		if math.IsInf(n, 0) || n != n {
			text, _ := ToString(n)
			if n > 0 && strings.ContainsAny(flags, "+ ") {
				Abort(ReasonFormat, "a sign for inf in 'format' is not supported")
			}
			return formatString(flags, width, "", text)
		}
		return fmt.Sprintf("%"+flags+width+cmp.Or(precision, ".6")+verb, n)
	case "d", "i":
		if n >= -1<<63 && n < 1<<63 && (int64(n) != 0 || precision == "" || !strings.ContainsAny(flags, "+ ")) {
			return fmt.Sprintf("%"+flags+width+precision+"d", int64(n))
		}
	default:
		if n >= -1<<63 && n < 1<<63 && !strings.ContainsAny(flags, "+ ") {
			return fmt.Sprintf("%"+flags+width+precision+strings.Replace(verb, "u", "d", 1), uint64(int64(n)))
		}
	}
	Abort(ReasonFormat, "%%%s%s of %v in 'format' is not supported", flags, verb, n)
	return ""
}

// formatString truncates and pads s, counting bytes.
func formatString(flags, width, precision, s string) string {
	const copiedFrom = 100 // Lua copies a string of this length, and passes shorter ones to C
	if precision == "" && len(s) >= copiedFrom {
		return s
	}
	s, _, _ = strings.Cut(s, "\x00")
	if precision != "" {
		n, _ := strconv.Atoi(precision[1:])
		s = s[:min(n, len(s))]
	}
	n, _ := strconv.Atoi(width)
	padding := strings.Repeat(" ", max(n-len(s), 0))
	if strings.Contains(flags, "-") {
		return s + padding
	}
	return padding + s
}
