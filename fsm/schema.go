package fsm

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
)

// itemsMax bounds the length-delimited fields of one entry or snapshot record. It is
// twice the number in a full session state (a key, a value and a message per entry).
// The limit keeps millions of two-byte messages from exhausting memory when decoded.
const itemsMax = 1 << 18

// schema lists the valid fields and wire types of a message. It is computed once from
// the descriptor, so that validation costs a few ns per field.
type schema struct {
	name   string
	fields []fieldSchema // by field number
}

type fieldSchema struct {
	known bool
	typ   protowire.Type
	child *schema // schema of the field's type, if that is a message
}

var (
	entrySchema  = schemaOf((&wire.Entry{}).ProtoReflect().Descriptor(), map[protoreflect.FullName]*schema{})
	recordSchema = schemaOf((&wire.SnapshotRecord{}).ProtoReflect().Descriptor(), map[protoreflect.FullName]*schema{})
)

func schemaOf(d protoreflect.MessageDescriptor, seen map[protoreflect.FullName]*schema) *schema {
	if s := seen[d.FullName()]; s != nil {
		return s
	}
	s := &schema{name: string(d.Name())}
	seen[d.FullName()] = s
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		n := int(f.Number())
		for len(s.fields) <= n {
			s.fields = append(s.fields, fieldSchema{})
		}
		fs := fieldSchema{known: true, typ: protowire.VarintType}
		switch f.Kind() {
		case protoreflect.StringKind, protoreflect.BytesKind:
			fs.typ = protowire.BytesType
		case protoreflect.MessageKind:
			fs.typ = protowire.BytesType
			fs.child = schemaOf(f.Message(), seen)
		}
		s.fields[n] = fs
	}
	return s
}

// validate checks that b is well formed, has only fields that this build knows, and has
// at most *items length-delimited fields. It allocates nothing, so it is safe to call
// before decoding.
func (s *schema) validate(b []byte, items *int) error {
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return fmt.Errorf("%s: %w", s.name, protowire.ParseError(n))
		}
		b = b[n:]
		if int(num) >= len(s.fields) || !s.fields[num].known || s.fields[num].typ != typ {
			return wire.Errorf(wire.Code_WRONG_VERSION, "%s: unknown field %d: written by a newer version?", s.name, num)
		}
		if typ == protowire.VarintType {
			_, n = protowire.ConsumeVarint(b)
			if n < 0 {
				return fmt.Errorf("%s: field %d: %w", s.name, num, protowire.ParseError(n))
			}
			b = b[n:]
			continue
		}
		v, n := protowire.ConsumeBytes(b)
		if n < 0 {
			return fmt.Errorf("%s: field %d: %w", s.name, num, protowire.ParseError(n))
		}
		b = b[n:]
		if *items--; *items < 0 {
			return fmt.Errorf("%s: too many fields", s.name)
		}
		if child := s.fields[num].child; child != nil {
			if err := child.validate(v, items); err != nil {
				return err
			}
		}
	}
	return nil
}
