// Package topic is the format of typed pushes: the topic's name, a newline, and the encoded value.
// The pushes of a task use the task's name as their topic, and an Output in JSON as their value.
package topic

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// NameBytesMax bounds the name of a topic or a task.
const NameBytesMax = 64

// IsName reports whether name has 1 to NameBytesMax letters, digits, or any of "_.-".
func IsName(name string) bool {
	const valid = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"
	return name != "" && len(name) <= NameBytesMax && strings.Trim(name, valid) == ""
}

// MustBeName panics unless IsName accepts name.
func MustBeName(kind, name string) {
	if !IsName(name) {
		panic(fmt.Sprintf("baton: invalid %s name %q: use 1 to %d letters, digits, or any of _.-", kind, name, NameBytesMax))
	}
}

// Encode returns the payload of a push.
func Encode(name string, value []byte) []byte {
	return append(append(append(make([]byte, 0, len(name)+1+len(value)), name...), '\n'), value...)
}

// Cut returns the value of a push, and whether the push has the topic name.
func Cut(name string, payload []byte) (value []byte, ok bool) {
	return bytes.CutPrefix(payload, []byte(name+"\n"))
}

// Output is a push of a task; see baton.Output.
type Output struct {
	Key     string          `json:"key,omitempty"`
	Attempt int             `json:"attempt"`
	Index   uint64          `json:"index"`
	Discard bool            `json:"discard,omitempty"`
	Value   json.RawMessage `json:"value,omitempty"` // valid JSON
}

// EncodeOutput returns the payload of a task's push. The topic of an app's task, TYPE:NAME, is NAME.
func EncodeOutput(task string, o Output) []byte {
	value := o.Value
	o.Value = nil
	text, _ := json.Marshal(o)
	if value != nil { // Marshal would escape some characters, which can make a value six times as long
		text = slices.Concat(text[:len(text)-1], []byte(`,"value":`), value, []byte("}"))
	}
	return Encode(task[strings.IndexByte(task, ':')+1:], text)
}
