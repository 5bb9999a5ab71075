package httpapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// P9: a value that package json cannot put into the response does not hide the other keys.
func TestDeepValueIsListedAsBinary(t *testing.T) {
	deep := []byte(strings.Repeat("[", 9999) + strings.Repeat("]", 9999))
	body := newContentsBody(&wire.KeysContents{Keys: []*wire.Change{{Key: "deep", Value: deep}, {Key: "n", Value: []byte("1")}}})
	_, err := json.Marshal(body)
	rig.Must(t, err)
	if len(body.Binary["deep"]) != len(deep) || string(body.Keys["n"]) != "1" {
		t.Errorf("%d keys are JSON, and %d are binary", len(body.Keys), len(body.Binary))
	}
}
