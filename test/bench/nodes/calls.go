package nodes

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// Key is the one key of each session.
const Key = "value"

// Call is an operation on a session, whose Key holds value at first.
type Call func(ctx context.Context, s *baton.Session, value []byte) error

// Put is a durable write.
func Put(ctx context.Context, s *baton.Session, value []byte) error {
	_, err := s.Put(ctx, Key, value)
	return err
}

// Get returns a linearizable read.
func Get(options ...baton.QueryOption) Call {
	return func(ctx context.Context, s *baton.Session, value []byte) error {
		got, err := s.Get(ctx, Key, options...)
		if err == nil && len(got.Value) != len(value) {
			err = fmt.Errorf("a get found %d bytes of %d", len(got.Value), len(value))
		}
		return err
	}
}

// Echo is a call that touches no state.
func Echo(ctx context.Context, s *baton.Session, value []byte) error {
	reply, err := s.Query(ctx, kv.MethodEcho, value)
	if err == nil && !bytes.Equal(reply.Payload, value) {
		err = fmt.Errorf("an echo of %d bytes had %d", len(value), len(reply.Payload))
	}
	return err
}

// RandomValue returns a value that does not compress.
func RandomValue(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return value
}

// PrepareLoad writes value to each session, and returns the load in which each session is called without a pause.
func (s *Sessions) PrepareLoad(ctx context.Context, call Call, value []byte) (harness.Load, error) {
	load := harness.Load{Clients: len(s.All), Do: func(ctx context.Context, i int) error { return call(ctx, s.All[i], value) }}
	return load, s.ForEach(func(session *baton.Session) error { return Put(ctx, session, value) })
}
