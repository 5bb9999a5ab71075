package store

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
)

// missingProperties returns the names of the properties that a declaration does not state.
func missingProperties(p properties) (names []string) {
	v := reflect.ValueOf(p)
	for i := range v.NumField() {
		if v.Field(i).IsZero() {
			names = append(names, v.Type().Field(i).Name)
		}
	}
	return names
}

func TestEveryCommandIsDeclared(t *testing.T) {
	kinds := (&wire.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		c, kind := &wire.Command{}, kinds.Get(i)
		m := c.ProtoReflect()
		m.Set(kind, protoreflect.ValueOfMessage(m.NewField(kind).Message()))
		switch d := declarationOf(c); {
		case d == nil:
			t.Errorf("%s has no declaration", kind.Name())
		case len(missingProperties(d.properties)) > 0:
			t.Errorf("%s does not state the properties %v", kind.Name(), missingProperties(d.properties))
		case d.level > wire.FeatureLevel:
			t.Errorf("%s has level %d, which this build does not support", kind.Name(), d.level)
		}
	}
	if CanApply(&wire.Command{}) {
		t.Error("a command without a kind is known")
	}
}
