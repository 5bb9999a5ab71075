package app

import (
	"bytes"
	"strconv"
)

// exactDigits is the number of decimal digits up to which a float64 represents every integer exactly.
const exactDigits = 15

// findInexactInteger returns the first integer in a valid JSON text that would change if JavaScript parsed it as a
// float64 and printed it again, such as 9007199254740993. The result has no sign. It is "" if there is no such integer.
func findInexactInteger(data []byte) string {
	inString := false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case !inString && '0' <= c && c <= '9':
			number := data[i : len(data)-len(bytes.TrimLeft(data[i:], "0123456789.eE+-"))]
			if len(number) > exactDigits && !bytes.ContainsAny(number, ".eE") && !survivesDouble(string(number)) {
				return string(number)
			}
			i += len(number) - 1
		}
	}
	return ""
}

func survivesDouble(integer string) bool {
	f, err := strconv.ParseFloat(integer, 64)
	return err == nil && strconv.FormatFloat(f, 'f', -1, 64) == integer
}
