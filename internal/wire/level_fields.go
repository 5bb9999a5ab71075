package wire

import "google.golang.org/protobuf/reflect/protoreflect"

// fieldLevels holds the level of each field that was added to the message of a command since the last release. A node refuses
// to propose a command that has a field above the cluster's level. A new command declares its level in package store
// instead. A key looks like "baton.wire.v1.Write.listing".
var fieldLevels = map[protoreflect.FullName]uint32{}

// CheckLevel returns UPGRADE_NOT_FINAL if a command has a field that a cluster of the given level must
// not write.
func CheckLevel(c *Command, level uint32) error { return checkFieldLevels(c.ProtoReflect(), level) }

// ErrNeedsLevel returns the UPGRADE_NOT_FINAL for a command or field that needs a higher level than the cluster has.
func ErrNeedsLevel(name protoreflect.Name, needed, level uint32) error {
	return Errorf(
		Code_UPGRADE_NOT_FINAL,
		"%s needs feature level %d, and the cluster has %d: run `baton upgrade finalize`",
		name,
		needed,
		level,
	)
}

func checkFieldLevels(m protoreflect.Message, level uint32) (err error) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch needed := fieldLevels[f.FullName()]; {
		case needed > level:
			err = ErrNeedsLevel(f.Name(), needed, level)
		case f.Message() == nil:
		case f.IsList():
			for i := 0; i < v.List().Len() && err == nil; i++ {
				err = checkFieldLevels(v.List().Get(i).Message(), level)
			}
		default:
			err = checkFieldLevels(v.Message(), level)
		}
		return err == nil
	})
	return err
}
