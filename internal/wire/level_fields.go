package wire

import (
	"fmt"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// fieldLevels holds the level of each field, and of each value of an enum, that was added since the last release and
// that an older node must not get. That is true of all that a command can hold, and of the options in calls between
// nodes. A new command declares its level in package store instead. The keys look like "baton.wire.v1.Write.listing"
// and "baton.wire.v1.TIMER_KIND_STREAM".
var fieldLevels = map[protoreflect.FullName]uint32{
	"baton.wire.v1.ImportedLogin.tag":      7,
	"baton.wire.v1.LoginOp.is_match":       7,
	"baton.wire.v1.LoginSavesReq.saves":    7,
	"baton.wire.v1.Message.task_key":       7,
	"baton.wire.v1.RenewSession.postpones": 7,
}

// The values that level 6 knows, in the fields whose type does not list them. Any other value needs FeatureLevel, so a
// new one is withheld although nobody has declared it. Extend these lists only when no peer of level 6 is supported.
var (
	formerAccessNames = []string{RuleAuth, RuleIssuer, RuleAudience, RuleUserClaim, RuleWebOrigins, RuleTrustedProxies}
	formerKeyKinds    = uint32(KeyKind_KEY_KIND_TICKET | KeyKind_KEY_KIND_ADDRESS | KeyKind_KEY_KIND_SEAL)
	formerKeyOpFlags  = map[KeyOpKind]uint32{
		KeyOpKind_KEY_OP_KIND_SCAN:   ^uint32(0), // a count
		KeyOpKind_KEY_OP_KIND_SPOP:   ^uint32(0), // a count
		KeyOpKind_KEY_OP_KIND_COUNT:  0b1,
		KeyOpKind_KEY_OP_KIND_EXPECT: 0b11,
		KeyOpKind_KEY_OP_KIND_LRANGE: 0b111,
		KeyOpKind_KEY_OP_KIND_ZRANGE: 0b111,
		KeyOpKind_KEY_OP_KIND_ZRANK:  0b1,
		KeyOpKind_KEY_OP_KIND_SET:    0b1111,
		KeyOpKind_KEY_OP_KIND_EXPIRE: 0b11111,
		KeyOpKind_KEY_OP_KIND_HSET:   0b1,
		KeyOpKind_KEY_OP_KIND_FLUSH:  0b1,
		KeyOpKind_KEY_OP_KIND_LPUSH:  0b1,
		KeyOpKind_KEY_OP_KIND_LCUT:   0b111,
		KeyOpKind_KEY_OP_KIND_ZADD:   0b111111,
		KeyOpKind_KEY_OP_KIND_ZCUT:   0b111,
	}
)

// CheckLevel returns UPGRADE_NOT_FINAL if a message has a field or a value that a build of the given level does not know.
func CheckLevel(m proto.Message, level uint32) error {
	if level >= FeatureLevel {
		return nil
	}
	return checkMessageLevel(m.ProtoReflect(), level)
}

// ErrNeedsLevel returns the UPGRADE_NOT_FINAL for a command, field or value that needs a higher level than the cluster has.
func ErrNeedsLevel(name protoreflect.Name, needed, level uint32) error {
	return Errorf(
		Code_UPGRADE_NOT_FINAL,
		"%s needs feature level %d, and the cluster has %d: run `baton upgrade finalize`",
		name,
		needed,
		level,
	)
}

func checkMessageLevel(m protoreflect.Message, level uint32) (err error) {
	if value := describeNewValue(m.Interface()); value != "" {
		return ErrNeedsLevel(protoreflect.Name(value), FeatureLevel, level)
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		err = checkDeclaredLevel(f, level)
		for element := range elementsOf(f, v) {
			if err == nil {
				err = checkValueLevel(f, element, level)
			}
		}
		return err == nil
	})
	return err
}

func checkValueLevel(f protoreflect.FieldDescriptor, v protoreflect.Value, level uint32) error {
	if f.IsMap() {
		f = f.MapValue()
	}
	if f.Message() != nil {
		return checkMessageLevel(v.Message(), level)
	}
	if f.Enum() != nil {
		if value := f.Enum().Values().ByNumber(v.Enum()); value != nil {
			return checkDeclaredLevel(value, level)
		}
	}
	return nil
}

func checkDeclaredLevel(d protoreflect.Descriptor, level uint32) error {
	if needed := fieldLevels[d.FullName()]; needed > level {
		return ErrNeedsLevel(d.Name(), needed, level)
	}
	return nil
}

// elementsOf returns the elements of a list, the values of a map, or else v itself.
func elementsOf(f protoreflect.FieldDescriptor, v protoreflect.Value) iter.Seq[protoreflect.Value] {
	return func(yield func(protoreflect.Value) bool) {
		switch {
		case f.IsMap():
			v.Map().Range(func(_ protoreflect.MapKey, value protoreflect.Value) bool { return yield(value) })
		case f.IsList():
			for i := range v.List().Len() {
				if !yield(v.List().Get(i)) {
					return
				}
			}
		default:
			yield(v)
		}
	}
}

// describeNewValue names the access rule or the bits in m that level 6 does not know, or returns "".
func describeNewValue(m proto.Message) string {
	switch m := m.(type) {
	case *AccessRule:
		if !slices.Contains(formerAccessNames, m.GetName()) {
			return "the setting " + m.GetName()
		}
	case *RotateKeys:
		if kinds := m.GetKinds() &^ formerKeyKinds; kinds != 0 {
			return fmt.Sprintf("the kind %d of keys", kinds)
		}
	case *KeyOp:
		if flags := m.GetFlags() &^ formerKeyOpFlags[m.GetKind()]; flags != 0 {
			return fmt.Sprintf("the flag %d of %v", flags, m.GetKind())
		}
	}
	return ""
}
