package wire

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// OlderCodes holds, for each code that was added since the last release, the released code that an older node gets in
// its place. Such a node would take the new code for an internal error.
var OlderCodes = map[Code]Code{}

// ForLevel returns the code to send in place of c to a node whose build has the given feature level.
func (c Code) ForLevel(level uint32) Code {
	if older, isNew := OlderCodes[c]; isNew && level < FeatureLevel {
		return older
	}
	return c
}

// WithCodesForLevel applies Code.ForLevel to all codes in a message. It leaves m unchanged, and may return m itself.
func WithCodesForLevel(m proto.Message, level uint32) proto.Message {
	if len(OlderCodes) == 0 || level >= FeatureLevel {
		return m
	}
	m = proto.Clone(m)
	replaceCodes(m.ProtoReflect(), level)
	return m
}

// replaceCodes handles no list or map of codes, because no message has one.
func replaceCodes(m protoreflect.Message, level uint32) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Enum() == Code_OK.Descriptor() {
			m.Set(f, protoreflect.ValueOfEnum(Code(v.Enum()).ForLevel(level).Number()))
			return true
		}
		for element := range elementsOf(f, v) {
			if child, isMessage := element.Interface().(protoreflect.Message); isMessage {
				replaceCodes(child, level)
			}
		}
		return true
	})
}
