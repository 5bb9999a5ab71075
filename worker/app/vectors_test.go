package app

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"testing"
)

// TestVectors holds the node to docs/app-protocol.json: it accepts each message of an app, and can
// encode each message of a node exactly.
func TestVectors(t *testing.T) {
	data, err := os.ReadFile("../../docs/app-protocol.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct {
		Name     string
		Messages []struct {
			From    string
			Message json.RawMessage
		}
	}
	if err := json.Unmarshal(data, &vectors); err != nil || len(vectors) == 0 {
		t.Fatal(err)
	}
	for _, v := range vectors {
		for _, m := range v.Messages {
			check := checkNodeVector
			if m.From == "app" {
				check = checkAppVector
			}
			if err := check(m.Message); err != nil {
				t.Errorf("%s: %s: %v", v.Name, m.Message, err)
			}
		}
	}
}

func decodeStrictly(data []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

func checkAppVector(data []byte) error {
	var m message
	err := decodeStrictly(data, &m)
	if err == nil && m.Type == "hello" {
		_, err = parseManifest(m.Types)
	}
	return err
}

func checkNodeVector(data []byte) error {
	var want, got map[string]any
	var v any = new(notice)
	_ = json.Unmarshal(data, &want)
	if want["type"] == "run" || want["type"] == "task" {
		v = new(request)
	} else if want["type"] == "page" {
		v = new(page)
	}
	if err := decodeStrictly(data, v); err != nil {
		return err
	}
	encoded, err := encode(v)
	_ = json.Unmarshal(encoded, &got)
	if err == nil && !reflect.DeepEqual(got, want) {
		return fmt.Errorf("the node sends %s", encoded)
	}
	return err
}
