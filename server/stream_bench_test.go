package server_test

import (
	"context"
	"encoding/binary"
	"io"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// BenchmarkStream is the throughput of one byte stream over loopback, and what a
// call beside it costs.
func BenchmarkStream(b *testing.B) {
	c := startCluster(b, testcluster.Options{Mux: func() *server.Mux {
		m := server.KV()
		m.HandleStream("sink", func(st *server.ServerStream) error {
			_, err := io.Copy(io.Discard, st)
			return err
		})
		m.HandleStream("source", func(st *server.ServerStream) error {
			buf := make([]byte, 64<<10)
			for left := int(binary.BigEndian.Uint64(st.Argument())); left > 0; left -= len(buf) {
				if _, err := st.Write(buf[:min(left, len(buf))]); err != nil {
					return err
				}
			}
			return nil
		})
		return m
	}})

	ctx := context.Background()
	s, err := c.Client().Open(ctx, baton.OpenOptions{})
	rig.Must(b, err)
	const size = 1 << 20
	b.Run("up", func(b *testing.B) {
		b.SetBytes(size)
		st, err := s.OpenStream(ctx, "sink", nil)
		rig.Must(b, err)
		buf := make([]byte, size)
		for b.Loop() {
			_, err := st.Write(buf)
			rig.Must(b, err)
		}
		rig.Must(b, st.CloseWrite())
		_, err = io.Copy(io.Discard, st)
		rig.Must(b, err)
	})
	b.Run("down", func(b *testing.B) {
		b.SetBytes(size)
		st, err := s.OpenStream(ctx, "source", binary.BigEndian.AppendUint64(nil, 1<<62))
		rig.Must(b, err)
		buf := make([]byte, size)
		for b.Loop() {
			_, err := io.ReadFull(st, buf)
			rig.Must(b, err)
		}
		rig.Must(b, st.Close())
	})
	b.Run("open", func(b *testing.B) {
		for b.Loop() {
			st, err := s.OpenStream(ctx, "sink", nil)
			rig.Must(b, err)
			rig.Must(b, st.CloseWrite())
			_, err = io.Copy(io.Discard, st)
			rig.Must(b, err)
		}
	})
}
