package app

import (
	"errors"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestTaskErrorKeepsUnknownMethod(t *testing.T) {
	for _, permanent := range []bool{false, true} {
		f := &failure{Code: "handler_error", Permanent: permanent, Causes: [8]string{"unknown_method"}}
		err := f.asTaskError()
		if wire.CodeOf(err) != wire.Code_HANDLER_ERROR || !errors.Is(err, &wire.Error{Code: wire.Code_UNKNOWN_METHOD}) {
			t.Errorf("%+v has lost its code or its cause: %#v", f, err)
		}
		if got := errors.As(err, new(handler.PermanentError)); got != permanent {
			t.Errorf("permanent = %t, want %t", got, permanent)
		}
	}
}

func TestTaskErrorIsRefusalOnlyIfMarked(t *testing.T) {
	for code, want := range map[string]bool{"quota_exceeded": true, "cancelled": false, "sold_out": false} {
		f := &failure{Code: code, Causes: [8]string{"quota_exceeded"}}
		if got := errors.Is(f.asTaskError(), handler.ErrRefusal); got != want {
			t.Errorf("%s is a refusal: %t, want %t", code, got, want)
		}
	}
}
