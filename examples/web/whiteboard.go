package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
)

// strokesMax bounds the drawing: the oldest strokes fade.
const (
	strokesMax     = 800
	strokeBytesMax = 1000
)

// registerWhiteboard keeps the strokes in the session, and sends each to everyone who draws.
func registerWhiteboard(mux *server.Mux) {
	key := func(n int64) string { return fmt.Sprintf("stroke %d", n%strokesMax) }
	mux.Handle("draw", func(tx *server.Tx, stroke []byte) ([]byte, error) {
		if len(stroke) > strokeBytesMax || !json.Valid(stroke) {
			return nil, errors.New("a stroke is JSON of at most 1000 bytes")
		}
		n, err := tx.Incr("strokes", 1)
		if err != nil {
			return nil, err
		}
		if err := tx.Put(key(n), stroke); err != nil {
			return nil, err
		}
		return nil, tx.Push(stroke)
	})
	mux.HandleRead("board", func(v *server.View, _ []byte) ([]byte, error) {
		count, _ := v.Get("strokes")
		var n int64
		_, _ = fmt.Sscan(string(count), &n) // none yet: 0
		var all [][]byte
		for i := max(1, n-strokesMax+1); i <= n; i++ {
			stroke, _ := v.Get(key(i))
			all = append(all, stroke)
		}
		return fmt.Appendf(nil, `{"strokes":[%s]}`, bytes.Join(all, []byte(","))), nil
	})
}

// openBoard opens the session that all visitors share, and returns a ticket with which they
// may draw, but not close it.
func (c *cluster) openBoard(ctx context.Context, certs string) (string, error) {
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.user, PKI: certs})
	if err != nil {
		return "", err
	}
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{ID: "whiteboard", Shared: true, TTL: 24 * time.Hour})
	if err != nil {
		return "", err
	}
	return baton.Ticket(s.ID(), baton.NarrowSecret(s.Secret(), baton.PermitCall)), s.Detach(ctx)
}
