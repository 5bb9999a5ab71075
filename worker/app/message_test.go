package app

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// FuzzFrame: any bytes from an app are either refused with a typed error, or handled without a panic and
// without blocking.
func FuzzFrame(f *testing.F) {
	f.Add([]byte(`[{"type":"hello","types":{"cart":{"calls":{"add":{}},"tasks":{"pay":{"attempts":2,"timeout_ms":1e3}}}}}]`))
	f.Add([]byte(`[{"type":"started","id":1},{"type":"result","id":1,"reply":1,"put":{"a":[]},"pushes":[{"topic":"t"}]}]`))
	f.Add([]byte(`[{"type":"emit","id":1,"value":"\""},{"type":"result","id":1,"error":{"code":"no"}},{"type":"leaving"}]`))
	f.Fuzz(func(t *testing.T, frame []byte) {
		messages, err := parseFrame(frame)
		if err == nil {
			c := &conn{ctx: t.Context(), out: make(chan []byte, 1), left: make(chan struct{}), lastID: 1}
			c.pending = map[uint64]*exchange{1: {conn: c, id: 1, in: make(chan *message, 2)}}
			err = c.handleMessages(messages)
		}
		errs := []error{err}
		for _, m := range messages {
			_, err := parseManifest(m.Types)
			errs = append(errs, err)
			if m.Error != nil && wire.CodeOf(m.Error.asError()).Retryable() {
				t.Errorf("an app made its caller retry: %+v", m.Error)
			}
		}
		for _, err := range errs {
			if err != nil && wire.CodeOf(err) != wire.Code_BAD_REQUEST {
				t.Errorf("untyped error %v", err)
			}
		}
	})
}
