package application

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// bytesCodec leaves bytes as they are, so that a typed call does the same work as a raw call.
type bytesCodec struct{}

func (bytesCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (bytesCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = data
	return nil
}

// BenchmarkTypedQuery compares typed and raw queries of an embedded node. Queries are the cheapest
// requests, so they show the cost of types best.
func BenchmarkTypedQuery(b *testing.B) {
	echo := func(_ *handlers.View, payload []byte) ([]byte, error) { return payload, nil }
	typed, mux := baton.Method[[]byte, []byte]("typed").WithCodec(bytesCodec{}), handlers.NewMux()
	handlers.HandleRead(mux, typed, echo)
	mux.HandleRead("raw", echo)
	node, err := server.Open(b.Context(), server.Config{Mux: mux})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = node.Close() }()
	client, err := baton.Dial(b.Context(), node.ClientConfig())
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	s, err := client.Open(b.Context(), baton.OpenOptions{})
	if err != nil {
		b.Fatal(err)
	}
	payload := make([]byte, 64)
	measure := func(name string, query func() error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := query(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	for range 3 {
		measure("raw", func() error { _, err := s.Query(b.Context(), "raw", payload); return err })
		measure("typed", func() error { _, err := typed.Query(b.Context(), s, payload); return err })
	}
}
