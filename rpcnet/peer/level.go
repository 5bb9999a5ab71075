package peer

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// During an upgrade, the other end of a connection may run an older build. Its hello names its feature level, and all
// that is sent on the connection is encoded for that level.

// unnamedLevel is the feature level of a build whose hello names none.
const unnamedLevel = 6

func levelOf(hello *wire.PeerHello) uint32 { return cmp.Or(hello.GetLevel(), unnamedLevel) }

// encodeFor encodes a request or a response with the error codes that a build of the given feature level knows.
func encodeFor(level uint32, v any) ([]byte, error) {
	if msg, ok := v.(proto.Message); ok {
		return proto.Marshal(wire.WithCodesForLevel(msg, level))
	}
	return json.Marshal(v)
}

// encodeRequest encodes a request to a method for a build of the given feature level. It fails with UPGRADE_NOT_FINAL
// if that build would drop a part of the request, and run the rest.
func encodeRequest(level uint32, method string, req any) ([]byte, error) {
	msg, isProto := req.(proto.Message)
	if isProto {
		if err := wire.CheckLevel(wire.WithCodesForLevel(msg, level), level); err != nil {
			return nil, err
		}
	}
	body, err := encodeFor(level, req)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "cannot encode the request to %q: %v", method, err)
	}
	if !isProto && level == unnamedLevel {
		err = checkOptions(method, body)
	}
	return body, err
}

// optionsOfLevel6 has a line for each method with Method.HasOptions that level 6 serves: its name, and the paths of the
// fields in its request. A path that ends with * stands for any content. Later builds refuse unknown fields themselves.
//
//go:embed options_level6.txt
var optionsOfLevel6 string

var formerOptions = sync.OnceValue(func() map[string][]string {
	byMethod := map[string][]string{}
	for line := range strings.Lines(optionsOfLevel6) {
		words := strings.Fields(line)
		byMethod[words[0]] = words[1:]
	}
	return byMethod
})

// checkOptions returns UPGRADE_NOT_FINAL if a request in JSON has a field that level 6 does not know.
func checkOptions(method string, body []byte) error {
	known, isListed := formerOptions()[method]
	if !isListed {
		return nil
	}
	var req any
	if err := json.Unmarshal(body, &req); err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "cannot encode the request to %q: %v", method, err)
	}
	if option := findUnknownField(req, "", known); option != "" {
		return wire.Errorf(
			wire.Code_UPGRADE_NOT_FINAL,
			"the request was not run, because it must go to a node whose older build does not know the option %q: upgrade all nodes first",
			option,
		)
	}
	return nil
}

// findUnknownField returns the name of a field in the JSON value v whose path is not among known, or "". The paths of
// the fields of v begin with prefix.
func findUnknownField(v any, prefix string, known []string) string {
	if slices.Contains(known, prefix+"*") {
		return ""
	}
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			if name := findUnknownField(element, prefix, known); name != "" {
				return name
			}
		}
	case map[string]any:
		for name, value := range v {
			if !slices.Contains(known, prefix+name) {
				return name
			}
			if inner := findUnknownField(value, prefix+name+".", known); inner != "" {
				return inner
			}
		}
	}
	return ""
}
