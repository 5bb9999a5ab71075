package handlers

import (
	"reflect"
	"strings"
	"testing"
)

// TestHandlerTypesAreDefinedHere, so that go doc lists their methods.
func TestHandlerTypesAreDefinedHere(t *testing.T) {
	t.Parallel()
	for _, typ := range []reflect.Type{
		reflect.TypeFor[Mux](), reflect.TypeFor[Tx](), reflect.TypeFor[View](),
		reflect.TypeFor[Fence](), reflect.TypeFor[Handler](),
	} {
		if !strings.HasSuffix(typ.PkgPath(), "/handlers") {
			t.Errorf("%v is defined in %s", typ, typ.PkgPath())
		}
	}
}
