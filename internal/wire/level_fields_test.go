package wire

import (
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/api"
)

func TestNewFieldsAndValuesNeedTheirLevel(t *testing.T) {
	for _, name := range []protoreflect.FullName{"baton.wire.v1.Change.delete", "baton.wire.v1.KEY_OP_KIND_APPEND"} {
		fieldLevels[name] = FeatureLevel
		defer delete(fieldLevels, name)
	}
	write := func(c *Change) proto.Message { return &Write{Changes: []*Change{{Key: "first"}, c}} }
	keys := func(kind KeyOpKind, flags uint32) proto.Message {
		return &Command{Kind: &Command_KeyWrite{KeyWrite: &KeyWrite{Ops: []*KeyOp{{Kind: kind, Flags: flags}}}}}
	}
	rule := func(name string) proto.Message {
		return &SetLimits{Access: &AccessRules{Rules: []*AccessRule{{Name: name, Value: "v"}}}}
	}
	const set = KeyOpKind_KEY_OP_KIND_SET
	for what, c := range map[string]struct{ old, new proto.Message }{
		"a field":            {write(&Change{Key: "k"}), write(&Change{Delete: true})},
		"a value of an enum": {keys(set, 0), keys(KeyOpKind_KEY_OP_KIND_APPEND, 0)},
		"a further flag":     {keys(set, 15), keys(set, 16)},
		"a first flag":       {keys(KeyOpKind_KEY_OP_KIND_SPOP, 1000), keys(KeyOpKind_KEY_OP_KIND_DELETE, 1)},
		"a kind of keys":     {&RotateKeys{Kinds: 7}, &RotateKeys{Kinds: 8}},
		"an access rule":     {rule(RuleAudience), rule("auth-colour")},
	} {
		if err := CheckLevel(c.old, FeatureLevel-1); err != nil {
			t.Errorf("%s that is old: %v", what, err)
		}
		if err := CheckLevel(c.new, FeatureLevel-1); CodeOf(err) != Code_UPGRADE_NOT_FINAL {
			t.Errorf("%s that is new, below its level: %v", what, err)
		}
		if err := CheckLevel(c.new, FeatureLevel); err != nil {
			t.Errorf("%s that is new, at its level: %v", what, err)
		}
	}
}

func TestOlderNodeGetsOlderCodes(t *testing.T) {
	const newCode Code = 990
	OlderCodes[newCode] = Code_RETRY
	defer delete(OlderCodes, newCode)
	response := func(c Code) proto.Message { return &ProposeResp{Results: []*Result{{Code: Code_FROZEN}, {Code: c}}} }
	sent := response(newCode)
	if got := WithCodesForLevel(sent, FeatureLevel-1); !proto.Equal(got, response(Code_RETRY)) {
		t.Errorf("an older node gets %v", got)
	}
	if got := WithCodesForLevel(sent, FeatureLevel); !proto.Equal(got, response(newCode)) {
		t.Errorf("a node of this build then gets %v", got)
	}
}

// An older node can get another code in place of a new one, but an SDK does not say which codes it knows. It passes an
// unknown code on to its program, which is right unless the code asks the SDK to do something.
func TestNewCodesAreSafeForOlderPrograms(t *testing.T) {
	text, err := os.ReadFile(releasedFile)
	if err != nil {
		t.Fatal(err)
	}
	released := slices.Collect(strings.Lines(string(text)))
	isReleased := func(c Code) bool {
		return slices.Contains(released, describeValue(c.Descriptor().Values().ByNumber(c.Number())))
	}
	const actedOn = api.Retryable | api.RetryableOverHTTP | api.Gone | api.EndsSession | api.Elsewhere | api.Full | api.NoRoom |
		api.RefusesCredentials
	for number := range Code_name {
		c := Code(number)
		if isReleased(c) {
			continue
		}
		if older := OlderCodes[c]; older == Code_OK || !isReleased(older) || older.Status() != c.Status() {
			t.Errorf("add the new code %v to OlderCodes, with a released code of the same status", c)
		}
		if api.Code(c).Has(actedOn) {
			t.Errorf("released SDKs would ignore the properties of the new code %v: use a released code", c)
		}
	}
}
