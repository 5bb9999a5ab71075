package lua

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// show returns a value as the tests write it.
func show(v Value) string {
	t, ok := v.(*Table)
	if !ok {
		return displayString(v)
	}
	parts := make([]string, len(t.list))
	for i, v := range t.list {
		parts[i] = show(v)
	}
	for key, v := range t.fields {
		parts = append(parts, displayString(key)+"="+show(v))
	}
	slices.Sort(parts[len(t.list):])
	return "{" + strings.Join(parts, " ") + "}"
}

func run1(t *testing.T, source string) string {
	t.Helper()
	s, err := Parse(source)
	if err != nil {
		return "parse: " + err.Error()
	}
	v, _, err := s.Run(map[string]Value{"ARGV": NewList("5", "x")})
	if err != nil {
		return "error: " + err.Error()
	}
	return show(v)
}

// The results are those of Redis 8.
func TestScripts(t *testing.T) {
	for source, want := range map[string]string{
		`return 1 + 2 * 3 ^ 2 - 7 % 4`: "16",
		`return -7 % 4`:                "1",
		`return "5" + 1`:               "6",
		`return string.lower("É\255A") .. string.upper("é\255a")`: "É\xffaé\xffA",
		`return table.concat({"", "", "b"}, ",")`:                 ",,b",
		`return 10 / 4`:                                                 "2.5",
		`return tostring(2^53)`:                                         "9.007199254741e+15",
		`return 1 .. "" .. 2.5`:                                         "12.5",
		`return 1798051888 * 1000 .. ""`:                                "1798051888000",
		`return tonumber(" 0x10 ")`:                                     "16",
		`return tonumber("ff", 16)`:                                     "255",
		`return tonumber("1_000")`:                                      "nil",
		`return tonumber("-inf") .. ""`:                                 "-inf",
		`return tonumber("")`:                                           "nil",
		`return tonumber(ARGV[1]) == 5`:                                 "true",
		`return ARGV[1] == 5`:                                           "false",
		`return ARGV[3]`:                                                "nil",
		`return nil and 1 or false or "b"`:                              "b",
		`return not nil`:                                                "true",
		`return "a" < "b" and 2 >= 2`:                                   "true",
		`return #ARGV .. #"abc"`:                                        "23",
		`return {1, 2, a = 3, [4] = 4, [3] = 5}`:                        "{1 2 5 4 a=3}",
		`return string.format("%05.1f|%d|%s|%x|%%", 2.25, 7, "a", 255)`: "002.2|7|a|ff|%",
		`return string.sub("hello", 2, -2)`:                             "ell",
		`return string.sub("hello", -3)`:                                "llo",
		`return math.floor(2.7) + math.max(1, 5, 3) + math.min(4, 2)`:   "9",
		`return type(nil) .. type({}) .. type(type)`:                    "niltablefunction",

		`local a, b, c = 1, 2 a, b = b, a return {a, b, c == nil}`:                                                       "{2 1 true}",
		`local t = {} for i = 10, 1, -4 do t[#t + 1] = i end return t`:                                                   "{10 6 2}",
		`local n = 0 while true do n = n + 1 if n == 5 then break end end return n`:                                      "5",
		`local n = 0 for i, v in ipairs({3, 4, nil, 5}) do n = n + i * v end return n`:                                   "11",
		`local s = "" for _, t in ipairs({{a = 1}, {7, 8}}) do for k, v in pairs(t) do s = s .. k .. v end end return s`: "a11728",
		`if 1 == 2 then return "a" elseif 2 == 2 then return "b" else return "c" end`:                                    "b",
		`local function f(n) if n < 2 then return 1 end return n * f(n - 1) end return f(10)`:                            "3628800",
		`local x = 1 local f = function() return x end local x = 2 return f() * 10 + x`:                                  "12",
		`local function f() return 1, 2 end return {f(), f(), (f())}`:                                                    "{1 1 1}",
		`local function f() return 1, 2 end return {f(), f()}`:                                                           "{1 1 2}",
		`return {unpack({1, 2, 3, 4}, 2, 3)}`:                                                                            "{2 3}",
		`local t = {1, 2} table.insert(t, 3) table.insert(t, 1, 0) table.remove(t) return table.concat(t, ",")`:          "0,1,2",
		`return table.maxn({1, nil, 3, a = 4}) .. table.maxn({[7.5] = 1, [-1] = 2}) .. table.maxn({[9] = 1, [9] = nil})`: "37.50",
		`-- a comment
		return --[[ another ]] 1`: "1",

		// Errors, and what follows, have texts of their own.
		`local ok, e = pcall(function() error("bad") end) return {ok, e}`: "{false user_script:1: bad}",
		`return 1 + nil`:              "error: line 1: attempt to perform arithmetic on a value, which is not a number",
		`return {} < 1`:               "error: attempt to compare table with number",
		`x = 1`:                       "error: Script attempted to create global variable 'x'",
		`return cjson.encode({})`:     "error: line 1: cjson is not supported",
		`return string.rep("x", 1e9)`: "error: line 1: string.rep is not supported",
		`return ("x"):len()`:          "error: line 1: methods are not supported",
		`error({err = "mine"})`:       "error: mine",
		`return (`:                    "parse: script at EOF: syntax error",
	} {
		if got := run1(t, source); got != want {
			t.Errorf("%s\n got %s\nwant %s", source, got, want)
		}
	}
}

// Each of these once had another result than in Redis.
func TestDetails(t *testing.T) {
	for source, want := range map[string]string{
		`return string.format("%g|%x|%3s|%.1s|%5.1f", 0.1 + 0.2, -1, "é", "ab", 1 / 0)`: "0.3|ffffffffffffffff| é|a|  inf",
		`return tostring(1 / 0) .. tonumber("1e400") .. tonumber("0x.8")`:               "infinf0.5",
		`return string.format("%.17g", 1.1 ^ 30)`:                                       "17.449402268886448",
		`local f = 1 local f = function() return f end return f()`:                      "1",
		`local i, t = 1, {} i, t[i] = 2, "x" return t`:                                  "{x}",
		`local a a, a = 1, 2 return a`:                                                  "1",
		`local n = 0 for i = 1, 2, 0 do n = 1 break end return n`:                       "0",
		`return {pcall(error, {err = "text"})}`:                                         "{false text}",
		`return {pcall(error, "x")}`:                                                    "{false x}",
		`return {pcall(function() assert(false) end)}`:                                  "{false user_script:1: assertion failed!}",
		`local t = {1, 2} table.remove(t, 0) table.remove(t, 3) return t`:               "{1 2}",
		`local t = {1, 2, 3} t[3] = nil return #t`:                                      "2",
		`return next({}) == nil`:                                                        "true",
	} {
		if got := run1(t, source); got != want {
			t.Errorf("%s\n got %s\nwant %s", source, got, want)
		}
	}
}

// What would differ from Redis ends the script, also within pcall.
func TestDifferencesAreErrors(t *testing.T) {
	for _, source := range []string{
		`return limt == nil`, `return math.random == nil`, `math.floor = 1`, `return #{1, nil, 3}`, `return #{[2] = 1}`, `return {1, [1] = 2}`,
		`for k in pairs({a = 1, b = 2}) do end`, `for k in pairs({[2] = 1, [1] = 2}) do end`, `return tostring({})`, `return 0 / 0 .. ""`,
		`return string.format("%s", nil)`, `return string.format("%d", 1e30)`, `return string.format("%#x", 1)`, `return tonumber("-1", 16)`,
		`return next({1}, 5)`, `return string.format("%+.0d", 0)`, `return 0 * -1`, `return 1 + nil`, `return ("x"):len()`, `repeat until true`, `table.insert({}, 5, 1)`,
		`local a = 1 local function f() a = 2 return 0 end return a + f()`,
	} {
		if got := run1(t, "pcall(function() "+source+" end) return 1"); !strings.HasPrefix(got, "error: ") {
			t.Errorf("%s: %s", source, got)
		}
	}
}

// A script that would run for ever, or take all memory, ends with an error, also within pcall.
func TestScriptsAreBounded(t *testing.T) {
	const slow, large, deep = "error: the script takes too long", "error: the script needs too much memory", "error: the script is nested too deeply"
	for source, want := range map[string]string{
		`while true do end`:      slow,
		`for i = 1, 0, 0 do end`: slow,
		`while true do pcall(function() while true do end end) end`:                                             slow,
		`return unpack({}, 1, 2000000000)`:                                                                      "error: too many results to unpack",
		`local s = "xxxxxxxx" while true do s = s .. s end`:                                                     large,
		`local s = "xxxxxxxx" while true do pcall(function() s = s .. s end) end`:                               large,
		`local s = "xxxxxxxx" while true do s = string.format("%s%s", s, s) end`:                                large,
		`local s = "xxxxxxxx" while true do s = table.concat({s, s}) end`:                                       large,
		`local t = {} for i = 1, 1e9 do t[i] = {} t[-i] = i end`:                                                slow,
		`local s = "xxxxxxxx" for i = 1, 18 do s = s .. s end for i = 1, 1000 do local same = s == ARGV[1] end`: slow,
		`for i = 1, 1000 do math.fmod(1e308, 1e-300) end`:                                                       slow,
		`local a` + strings.Repeat(`,a`, localsMax):                                                             "error: the script has too many local variables",
		`local function f() return f() end return f()`:                                                          deep,
		`return ` + strings.Repeat("(", 5000) + "1" + strings.Repeat(")", 5000) + strings.Repeat("-1", 9):       "-8",
		`return ` + strings.Repeat("not ", 5000) + "1":                                                          deep,
		`return "` + strings.Repeat("x", SourceBytesMax) + `"`:                                                  fmt.Sprintf("parse: the script has more than %d bytes", SourceBytesMax),
	} {
		if got := run1(t, source); got != want {
			t.Errorf("%.100s\n got %.200s\nwant %s", source, got, want)
		}
	}
}

func FuzzScripts(f *testing.F) {
	f.Add(`local t = {1, a = 2} for k, v in pairs(t) do t[k] = tostring(v) .. "x" end return #t`)
	f.Add(`return string.format("%5.2f %s", 1, {}) .. table.concat({1, 2}, ",")`)
	f.Fuzz(func(t *testing.T, source string) {
		if s, err := Parse(source); err == nil {
			_, _, _ = s.Run(nil)
		}
	})
}
