package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// TestAppErrorAtTheClient is what the handler returned.
func TestAppErrorAtTheClient(t *testing.T) {
	t.Parallel()
	funds := baton.AppError("insufficient_funds", "")
	mux := handlers.KV()
	refuse := func() error { return fmt.Errorf("%w: you have %d", funds, 3) }
	mux.Handle("pay", func(*handlers.Tx, []byte) ([]byte, error) { return nil, refuse() })
	mux.HandleRead("look", func(*handlers.View, []byte) ([]byte, error) { return nil, refuse() })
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
