package wire

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"
)

// JSONDepthMax bounds the nesting of a value that a node puts into JSON of its own. Package json neither reads nor
// writes more than 10,000 levels, and counts those around the value too.
const JSONDepthMax = 9000

// IsJSON reports whether data is JSON in UTF-8 that is nested at most JSONDepthMax levels deep.
func IsJSON(data []byte) bool {
	if !json.Valid(data) || !utf8.Valid(data) {
		return false
	}
	if bytes.Count(data, []byte("["))+bytes.Count(data, []byte("{")) <= JSONDepthMax {
		return true
	}
	depth, _ := MeasureJSON(data)
	return depth <= JSONDepthMax
}

// MeasureJSON returns the greatest depth of nesting in a JSON text, and the number of members of the outermost array or
// object. It counts commas, so an empty array or object has one member.
func MeasureJSON(data []byte) (depthMax, members int) {
	depth, inString := 0, false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
			depthMax = max(depthMax, depth)
		case c == ']' || c == '}':
			depth--
		case c == ',' && depth == 1:
			members++
		}
	}
	return depthMax, members + 1
}
