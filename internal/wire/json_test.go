package wire

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestWhatIsJSONFitsIntoOtherJSON(t *testing.T) {
	for depth, want := range map[int]bool{1: true, JSONDepthMax: true, JSONDepthMax + 1: false, 9999: false} {
		value := []byte(strings.Repeat("[", depth) + `"["` + strings.Repeat("]", depth))
		if got := IsJSON(value); got != want {
			t.Errorf("IsJSON is %v at %d levels", got, depth)
		}
		if _, err := json.Marshal([][][]json.RawMessage{{{value}}}); want && err != nil {
			t.Errorf("at %d levels: %v", depth, err)
		}
	}
}

// FuzzMeasureJSON compares MeasureJSON with package json's tokens.
func FuzzMeasureJSON(f *testing.F) {
	f.Add([]byte(`[1,"a,\"]",{"b":[2,3],"c":"\\"},[]]`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var list []json.RawMessage
		if json.Unmarshal(data, &list) != nil {
			return
		}
		d, depth, depthMax := json.NewDecoder(bytes.NewReader(data)), 0, 0
		d.UseNumber()
		for token, err := d.Token(); err == nil; token, err = d.Token() {
			switch token {
			case json.Delim('['), json.Delim('{'):
				depth++
			case json.Delim(']'), json.Delim('}'):
				depth--
			}
			depthMax = max(depthMax, depth)
		}
		if gotDepth, members := MeasureJSON(data); gotDepth != depthMax || members != max(len(list), 1) {
			t.Errorf("depth %d and %d members, want %d and %d", gotDepth, members, depthMax, len(list))
		}
	})
}
