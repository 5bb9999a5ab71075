package lua

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
)

// globalFunctions returns the functions that scripts may call.
func (r *run) globalFunctions() map[string]Value {
	next := &Func{r.luaNext}
	return map[string]Value{
		"tonumber": singleResultFunc(luaToNumber),
		"tostring": singleResultFunc(func(a []Value) Value { return displayString(requiredFirstArg(a)) }),
		"type":     singleResultFunc(func(a []Value) Value { return typeOf(requiredFirstArg(a)) }),
		"error":    &Func{r.luaError},
		"assert":   &Func{r.luaAssert},
		"pcall":    &Func{r.pcall},
		"unpack":   &Func{r.luaUnpack},
		"next":     next,
		"pairs":    &Func{func(a []Value) []Value { return []Value{next, tableArg(a), nil} }},
		"ipairs":   &Func{func(a []Value) []Value { return []Value{nextInList, tableArg(a), 0.0} }},
		"math":     r.mathLibrary(),
		"string":   r.stringLibrary(),
		"table":    r.tableLibrary(),
	}
}

var nextInList = &Func{func(a []Value) []Value {
	i := float64(indexArg(a, 1, 0) + 1)
	if v := tableArg(a).Get(i); v != nil {
		return []Value{i, v}
	}
	return nil
}}

func luaToNumber(a []Value) Value {
	base := indexArg(a, 1, 10)
	if base == 10 {
		if n, ok := toNumber(requiredFirstArg(a)); ok {
			return n
		}
		return nil
	}
	text := strings.Trim(stringArg(a, 0), blanks)
	n, err := strconv.ParseUint(text[:min(len(text), numberBytesMax)], base, 64)
	if base < 2 || base > 36 || len(text) > numberBytesMax || errors.Is(err, strconv.ErrRange) ||
		err != nil && strings.ContainsAny(text, "+-xX\x00") {
		Abort(ReasonNumber, "converting %.20q with base %d is not supported", text, base)
	}
	if err != nil {
		return nil
	}
	return float64(n)
}

// luaError implements Lua's error function.
func (r *run) luaError(a []Value) []Value {
	message, ok := ToString(firstValue(a))
	switch level := indexArg(a, 1, 1); {
	case !ok || level == 0:
		Raise(firstValue(a))
	case level != 1:
		Fail("%s", message)
	}
	Raise(r.addLocation(message))
	return nil
}

// addLocation prefixes a message with the line of the current call.
func (r *run) addLocation(message string) string {
	r.chargeMemory(len(message))
	if r.line == 0 {
		return message
	}
	return "user_script:" + strconv.Itoa(r.line) + ": " + message
}

func (r *run) luaAssert(a []Value) []Value {
	if isTruthy(requiredFirstArg(a)) {
		return a
	}
	message := "assertion failed!"
	if ValueAt(a, 1) != nil {
		message, _, _ = strings.Cut(stringArg(a, 1), "\x00")
	}
	Raise(r.addLocation(message))
	return nil
}

// requiredFirstArg returns the first argument, which may be nil but not missing.
func requiredFirstArg(args []Value) Value {
	if len(args) == 0 {
		Fail("value expected")
	}
	return args[0]
}

// singleResultFunc wraps f as a Lua function with one result.
func singleResultFunc(f func(args []Value) Value) *Func {
	return &Func{func(a []Value) []Value { return []Value{f(a)} }}
}

func typeOf(v Value) string {
	switch v.(type) {
	case nil:
		return "nil"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case *Table:
		return "table"
	}
	return "function"
}

func displayString(v Value) string {
	if s, ok := ToString(v); ok {
		return s
	}
	if b, ok := v.(bool); ok {
		return strconv.FormatBool(b)
	}
	if v != nil {
		Abort(ReasonOther, "the text of a %s is not supported", typeOf(v))
	}
	return "nil"
}

func tableArg(args []Value) *Table {
	t, ok := firstValue(args).(*Table)
	if !ok {
		Fail("table expected, got %s", typeOf(firstValue(args)))
	}
	return t
}

func numberArg(args []Value, i int) float64 {
	n, ok := toNumber(ValueAt(args, i))
	if !ok {
		Fail("number expected, got %s", typeOf(ValueAt(args, i)))
	}
	return n
}

func stringArg(args []Value, i int) string {
	s, ok := ToString(ValueAt(args, i))
	if !ok {
		Fail("string expected, got %s", typeOf(ValueAt(args, i)))
	}
	return s
}

// indexArg returns argument i as an integer index, or def if it is missing.
func indexArg(args []Value, i, def int) int {
	if ValueAt(args, i) == nil {
		return def
	}
	n := numberArg(args, i)
	if !(n >= math.MinInt32 && n <= math.MaxInt32) {
		Abort(ReasonNumber, "the index %v is out of range", n)
	}
	return int(n)
}

// pcall implements Lua's pcall. It returns an error reply as a string, as Redis does.
func (r *run) pcall(args []Value) (results []Value) {
	depth := r.depth
	defer func() {
		if p := recover(); p != nil {
			raised, ok := p.(*Error)
			if !ok || raised.Reason != "" {
				panic(p)
			}
			if !raised.catchable {
				Abort(ReasonPcall, "%s", raised)
			}
			r.depth, results = depth, []Value{false, raised.Value}
			if t, ok := raised.Value.(*Table); ok && slices.Contains([]string{"string", "number"}, typeOf(t.Get("err"))) {
				results[1] = t.Get("err")
			}
			r.chargeSteps(100) // the cost of the panic
		}
	}()
	r.enterNesting()
	r.line = 0
	results = append([]Value{true}, mustBeFunction(requiredFirstArg(args)).Call(args[1:])...)
	r.leaveNesting()
	return results
}

// unpackMax bounds the results of unpack, as the stack of Lua does.
const unpackMax = 7999

// lastIndexArg returns the argument that ends a range of a list, by default its length.
func lastIndexArg(t *Table, args []Value, i int) int {
	if ValueAt(args, i) == nil {
		return t.length()
	}
	return indexArg(args, i, 0)
}

func (r *run) luaUnpack(args []Value) []Value {
	t := tableArg(args)
	from := indexArg(args, 1, 1)
	to := lastIndexArg(t, args, 2)
	if from > to {
		return nil
	}
	if to-from >= unpackMax {
		Abort(ReasonDepth, "too many results to unpack")
	}
	r.chargeSteps(to - from + 1)
	values := make([]Value, 0, to-from+1)
	for i := from; i <= to; i++ {
		values = append(values, t.Get(float64(i)))
	}
	return values
}

func (r *run) mathLibrary() *Table {
	one := func(f func(float64) float64) *Func {
		return singleResultFunc(func(a []Value) Value { return f(numberArg(a, 0)) })
	}
	choose := func(better func(a, b float64) bool) *Func {
		return singleResultFunc(func(a []Value) Value {
			n := numberArg(a, 0)
			for i := range a {
				if other := numberArg(a, i); better(other, n) {
					n = other
				}
			}
			return n
		})
	}
	return NewLibrary("math", map[string]Value{
		"abs": one(
			math.Abs,
		),
		"ceil":  one(math.Ceil),
		"floor": one(math.Floor),
		"sqrt":  one(math.Sqrt),
		"exp":   one(math.Exp),
		"log":   one(math.Log),
		"max":   choose(func(a, b float64) bool { return a > b }),
		"min":   choose(func(a, b float64) bool { return a < b }),
		"huge":  math.Inf(1),
		"pi":    math.Pi,
		"pow":   singleResultFunc(func(a []Value) Value { return r.pow(numberArg(a, 0), numberArg(a, 1)) }),
		"fmod": singleResultFunc(func(a []Value) Value {
			x, y := numberArg(a, 0), numberArg(a, 1)
			_, high := math.Frexp(x)
			_, low := math.Frexp(y)
			r.chargeSteps(max(high-low, 0) / 4) // the cost grows with the difference of the exponents
			return math.Mod(x, y)
		}),
	})
}

func (r *run) stringLibrary() *Table {
	return NewLibrary("string", map[string]Value{
		"len":   singleResultFunc(func(a []Value) Value { return float64(len(stringArg(a, 0))) }),
		"lower": singleResultFunc(func(a []Value) Value { return r.chargeCopy(flipCase(stringArg(a, 0), 'A', 'Z')) }),
		"upper": singleResultFunc(func(a []Value) Value { return r.chargeCopy(flipCase(stringArg(a, 0), 'a', 'z')) }),
		"sub": singleResultFunc(func(a []Value) Value {
			s := stringArg(a, 0)
			numberArg(a, 1)
			from, to := indexArg(a, 1, 1), indexArg(a, 2, -1)
			if from < 0 {
				from = max(len(s)+from+1, 1)
			}
			if to < 0 {
				to = len(s) + to + 1
			}
			from, to = max(from, 1), min(to, len(s))
			if from > to {
				return ""
			}
			return s[from-1 : to]
		}),
		"format": singleResultFunc(func(a []Value) Value { return r.stringFormat(stringArg(a, 0), a[1:]) }),
	})
}

// flipCase flips the case of the ASCII letters in the range [from, to]. Other bytes are unchanged,
// because s may have any encoding.
func flipCase(s string, from, to byte) string {
	b := []byte(s)
	for i, c := range b {
		if from <= c && c <= to {
			b[i] ^= 'a' ^ 'A'
		}
	}
	return string(b)
}

// chargeCopy counts the memory of s after its allocation. s must be no longer than a string that is
// already counted.
func (r *run) chargeCopy(s string) string {
	r.chargeMemory(len(s))
	return s
}

func (r *run) tableLibrary() *Table {
	return NewLibrary("table", map[string]Value{
		"getn": singleResultFunc(func(a []Value) Value { return float64(tableArg(a).length()) }),
		"maxn": singleResultFunc(func(a []Value) Value {
			t := tableArg(a)
			n := float64(len(t.list))
			r.chargeSteps(100 + len(t.fields))
			for key := range t.fields {
				if i, ok := key.(float64); ok {
					n = max(n, i)
				}
			}
			return n
		}),
		"insert": &Func{r.tableInsert},
		"remove": &Func{r.tableRemove},
		"concat": singleResultFunc(func(a []Value) Value {
			t := tableArg(a)
			between := ""
			if ValueAt(a, 1) != nil {
				between = stringArg(a, 1)
			}
			var b strings.Builder
			from, to := indexArg(a, 2, 1), lastIndexArg(t, a, 3)
			for i := from; i <= to; i++ {
				r.chargeSteps(1)
				s, ok := ToString(t.Get(float64(i)))
				if !ok {
					Fail("invalid value at index %d in table for 'concat'", i)
				}
				r.chargeMemory(len(s) + len(between))
				if i > from {
					b.WriteString(between)
				}
				b.WriteString(s)
			}
			return b.String()
		}),
	})
}

func (r *run) tableInsert(a []Value) []Value {
	t := tableArg(a)
	n := t.length()
	place := n + 1
	if len(a) == 3 {
		place = indexArg(a, 1, 0)
	}
	if len(a) < 2 || len(a) > 3 || place < 1 || place > n+1 {
		Abort(ReasonTableOrder, "wrong arguments to 'insert'")
	}
	r.chargeSteps(n + 1 - place)
	for i := n; i >= place; i-- {
		t.Set(float64(i+1), t.Get(float64(i)))
	}
	r.setTableField(t, float64(place), a[len(a)-1])
	return nil
}

func (r *run) tableRemove(a []Value) []Value {
	t := tableArg(a)
	n := t.length()
	place := indexArg(a, 1, n)
	if place < 1 || place > n {
		return nil
	}
	removed := t.Get(float64(place))
	r.chargeSteps(n - place)
	for i := place; i <= n; i++ {
		t.Set(float64(i), t.Get(float64(i+1)))
	}
	return []Value{removed}
}
