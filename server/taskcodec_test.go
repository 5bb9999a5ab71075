package server_test

import (
	"encoding/xml"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

type xmlCodec struct{}

func (xmlCodec) Marshal(v any) ([]byte, error)      { return xml.Marshal(v) }
func (xmlCodec) Unmarshal(data []byte, v any) error { return xml.Unmarshal(data, v) }

// xmlText loses its content in JSON.
type xmlText struct {
	Text string `json:"-"`
}

func TestTaskCodecEncodesInputAndResult(t *testing.T) {
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		greet := handlers.Task(mux, "greet",
			func(_ *handlers.TaskCtx, in xmlText) (xmlText, error) { return xmlText{"hello " + in.Text}, nil },
			func(tx *handlers.Tx, out xmlText, err error) error {
				if err != nil || out.Text != "hello ada" {
					t.Errorf("the result is %q, %v", out.Text, err)
				}
				return tx.Push([]byte(out.Text))
			}, handlers.TaskCodec(xmlCodec{}))
		mux.Handle("start", func(tx *handlers.Tx, name []byte) ([]byte, error) { return nil, greet.Start(tx, xmlText{string(name)}) })
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		s := c.Open("ada", baton.OpenOptions{ID: "s"})
		if _, err := s.Call(t.Context(), "start", []byte("ada")); err != nil {
			t.Fatal(err)
		}
		c.AwaitTasks("s")
		if pushes := s.Pushes(); len(pushes) != 1 {
			t.Errorf("the result handler has pushed %v", pushes)
		}
	})
}
