package wire

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// releasedFile lists the fields and the values of enums that a release has had. WRITE_GOLDEN=1 adds today's.
const releasedFile = "testdata/released.txt"

func describeField(f protoreflect.FieldDescriptor) string {
	return fmt.Sprintf("%s.%d %s %s\n", f.Parent().Name(), f.Number(), f.Cardinality(), f.Kind())
}

func describeValue(v protoreflect.EnumValueDescriptor) string {
	return fmt.Sprintf("%s.%d %s\n", v.Parent().Name(), v.Number(), v.Name())
}

// scope is a file or a message.
type scope interface {
	Messages() protoreflect.MessageDescriptors
	Enums() protoreflect.EnumDescriptors
}

// collectFormats adds a line for each field and each value of an enum.
func collectFormats(s scope, into map[string]bool) {
	for i := range s.Enums().Len() {
		e := s.Enums().Get(i)
		for j := range e.Values().Len() {
			into[describeValue(e.Values().Get(j))] = true
		}
	}
	for i := range s.Messages().Len() {
		m := s.Messages().Get(i)
		for j := range m.Fields().Len() {
			into[describeField(m.Fields().Get(j))] = true
		}
		collectFormats(m, into)
	}
}

// collectUnleveledFields adds the fields and the values of enums below a message that have no level. It leaves out new
// commands, whose levels package store checks.
func collectUnleveledFields(m protoreflect.MessageDescriptor, released []string, into map[string]bool) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		line := describeField(f)
		if fieldLevels[f.FullName()] == 0 && !into[line] && (m.Name() != "Command" || slices.Contains(released, line)) {
			into[line] = true
			if f.Message() != nil {
				collectUnleveledFields(f.Message(), released, into)
			}
			for i := 0; f.Enum() != nil && i < f.Enum().Values().Len(); i++ {
				if v := f.Enum().Values().Get(i); fieldLevels[v.FullName()] == 0 {
					into[describeValue(v)] = true
				}
			}
		}
	}
}

// TestFormatsOnlyGrow: what was released stays, on disk and on the wire, and a new field of the log has a feature level.
func TestFormatsOnlyGrow(t *testing.T) {
	text, err := os.ReadFile(releasedFile)
	if err != nil {
		t.Fatal(err)
	}
	released, today, logged := slices.Collect(strings.Lines(string(text))), map[string]bool{}, map[string]bool{}
	protoregistry.GlobalFiles.RangeFilesByPackage("baton.wire.v1", func(f protoreflect.FileDescriptor) bool {
		collectFormats(f, today)
		return true
	})
	collectUnleveledFields((&Entry{}).ProtoReflect().Descriptor(), released, logged)
	collectUnleveledFields((&SnapshotRecord{}).ProtoReflect().Descriptor(), released, logged)
	for _, line := range released {
		delete(logged, line)
		if !today[line] {
			t.Errorf("this was released, and is removed or changed: %s", line)
		}
	}
	isRecording := os.Getenv("WRITE_GOLDEN") != ""
	for line := range logged {
		t.Errorf("add this new field or value to fieldLevels: %s", line)
	}
	if isRecording && !t.Failed() {
		recordFormats(t, today)
	}
}

func recordFormats(t *testing.T, formats map[string]bool) {
	if err := os.WriteFile(releasedFile, []byte(strings.Join(slices.Sorted(maps.Keys(formats)), "")), 0o644); err != nil {
		t.Fatal(err)
	}
}
