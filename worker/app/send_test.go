package app

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

// oneMethod is an application whose only method is "own".
type oneMethod struct{ noHooks }

func (oneMethod) Method(name string) handler.Method {
	if name == "own" {
		return handler.Method{Kind: handler.MethodWrite}
	}
	return handler.Method{}
}

func TestMessageThatNoAppCanTakeFailsItsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		guard := &handler.Guard{Application: Router{Application: oneMethod{}, Pool: newTestPool(t).Pool}}
		tx := handler.NewOverlay(guard, new(handlertest.Session), 1).Begin(handlertest.Request())
		check := func(to, method, payload string, want wire.Code) {
			t.Helper()
			if err := tx.Send(to, method, []byte(payload)); wire.CodeOf(err) != want {
				t.Errorf("%s of %s with %.20q: got %v, want %v", method, to, payload, err, want)
			}
		}
		check("cart:1", "add", "", wire.Code_OK)
		check("cart:1", "add", "9007199254740992", wire.Code_OK)
		for _, payload := range []string{"9007199254740993", "not JSON", strings.Repeat("[", 101) + strings.Repeat("]", 101)} {
			check("cart:1", "add", payload, wire.Code_BAD_PAYLOAD)
			check("cart:1", "own", payload, wire.Code_OK)
			check("without a type", "add", payload, wire.Code_OK)
		}
	})
}
