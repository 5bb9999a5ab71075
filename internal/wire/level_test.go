package wire

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// releasedFields lists the fields of log and snapshots in the first release. It never changes.
const releasedFields = "testdata/level-1.txt"

// collectUnleveledFields adds the fields below a message that need no higher feature level than 1.
func collectUnleveledFields(m protoreflect.MessageDescriptor, into map[string]bool) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		line := fmt.Sprintf("%s.%d %s %s", m.Name(), f.Number(), f.Cardinality(), f.Kind())
		if fieldLevels[f.FullName()] == 0 && !into[line] && !isNewCommand(line) {
			if into[line] = true; f.Message() != nil {
				collectUnleveledFields(f.Message(), into)
			}
		}
	}
}

// isNewCommand reports whether a field is a command that was not released. Package store checks its level.
func isNewCommand(line string) bool {
	released, _ := os.ReadFile(releasedFields)
	return strings.HasPrefix(line, "Command.") && !strings.Contains(string(released), line)
}

// TestFormatsOnlyGrow: a released field stays, and a new field has a feature level.
func TestFormatsOnlyGrow(t *testing.T) {
	fields := map[string]bool{}
	collectUnleveledFields((&Entry{}).ProtoReflect().Descriptor(), fields)
	collectUnleveledFields((&SnapshotRecord{}).ProtoReflect().Descriptor(), fields)
	released, err := os.ReadFile(releasedFields)
	if os.IsNotExist(err) {
		t.Skip("formats may change until the first release")
	} else if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(released)) {
		if line = strings.TrimSpace(line); !fields[line] {
			t.Errorf("the released field %s was removed or changed", line)
		}
		delete(fields, line)
	}
	for line := range fields {
		t.Errorf("the field %s is new: add it to fieldLevels", line)
	}
}

func TestCheckLevel(t *testing.T) {
	fieldLevels["baton.wire.v1.Change.delete"] = 2
	defer clear(fieldLevels)
	write := func(c *Change) *Command { return &Command{Kind: &Command_Write{Write: &Write{Changes: []*Change{c}}}} }
	if err := CheckLevel(write(&Change{Delete: true}), 1); CodeOf(err) != Code_UPGRADE_NOT_FINAL {
		t.Errorf("a field of the next level: %v", err)
	}
	if err := cmp.Or(CheckLevel(write(&Change{Delete: true}), 2), CheckLevel(write(&Change{Key: "k"}), 1)); err != nil {
		t.Error(err)
	}
}
