package server

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
)

// TestHandlerTypesAreDefinedHere, so that go doc lists their methods.
func TestHandlerTypesAreDefinedHere(t *testing.T) {
	t.Parallel()
	for _, typ := range []reflect.Type{
		reflect.TypeFor[Mux](), reflect.TypeFor[Tx](), reflect.TypeFor[View](),
		reflect.TypeFor[Fence](), reflect.TypeFor[Handler](),
	} {
		if !strings.HasSuffix(typ.PkgPath(), "/server") {
			t.Errorf("%v is defined in %s", typ, typ.PkgPath())
		}
	}
}

// TestAppErrorAtTheClient is what the handler returned.
func TestAppErrorAtTheClient(t *testing.T) {
	t.Parallel()
	funds := baton.AppError("insufficient_funds", "")
	mux := KV()
	refuse := func() error { return fmt.Errorf("%w: you have %d", funds, 3) }
	mux.Handle("pay", func(*Tx, []byte) ([]byte, error) { return nil, refuse() })
	mux.HandleRead("look", func(*View, []byte) ([]byte, error) { return nil, refuse() })
	_, c := openSole(t, mux)
	s, err := c.Open(t.Context(), baton.OpenOptions{})
	check(t, err)
	_, call := s.Call(t.Context(), "pay", nil)
	_, query := s.Query(t.Context(), "look", nil)
	for _, err := range []error{call, query} {
		if !errors.Is(err, funds) || baton.AppCode(err) != "insufficient_funds" || !strings.Contains(err.Error(), "you have 3") {
			t.Errorf("%v", err)
		}
	}
}
