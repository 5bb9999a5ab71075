package paths

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// TestMain runs a command of baton if it is given one, so that the nodes are built like the test.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || strings.HasPrefix(os.Args[1], "-") {
		os.Exit(m.Run())
	}
	cli.Main(newMux(), cli.Configure(func(c *server.Config) error {
		c.Authorize = authorize
		return nil
	}))
}

// authorize accepts a user's name, optionally followed by @ and the Unix time at which the credentials were issued.
func authorize(_ context.Context, r server.AuthRequest) (id handlers.Identity, _ error) {
	name, at, dated := strings.Cut(string(r.Credentials), "@")
	if seconds, err := strconv.ParseInt(at, 10, 64); dated && err == nil {
		id.IssuedAt = time.Unix(seconds, 0)
	}
	id.Name = name
	return id, nil
}

// input and output are those of both methods. app.mjs and app.py have the same handlers.
type input struct {
	SleepMS    int    `json:"sleepMs,omitempty"`
	ReplyBytes int    `json:"replyBytes,omitempty"`
	Padding    string `json:"padding,omitempty"`
	User       string `json:"user,omitempty"`
	Permission string `json:"permission,omitempty"`
	Pushes     int    `json:"pushes,omitempty"`
}

type output struct {
	N       int    `json:"n"`
	Tab     string `json:"tab,omitempty"`
	Padding string `json:"padding,omitempty"`
}

var counted = baton.Topic[int]("counted")

func newMux() *handlers.Mux {
	mux := handlers.InternalKV()
	handleSignals(mux)
	// add counts, and pushes the sum.
	mux.Handle("add", func(tx *handlers.Tx, payload []byte) ([]byte, error) {
		var in input
		if err := json.Unmarshal(payload, &in); err != nil {
			return nil, err
		}
		time.Sleep(time.Duration(in.SleepMS) * time.Millisecond)
		n, err := tx.Incr("n", 1)
		reply, _ := json.Marshal(output{N: int(n), Padding: strings.Repeat("x", in.ReplyBytes)})
		return reply, errors.Join(err, counted.Push(tx, int(n)))
	})
	mux.HandleRead("count", func(v *handlers.View, _ []byte) ([]byte, error) {
		n, _ := v.Get("n")
		return fmt.Appendf(nil, `{"n":%s}`, cmp.Or(string(n), "0")), nil
	})
	mux.Handle("whisper", handleWhisper)
	handleLogins(mux)
	handleSlowRuns(mux)
	return mux
}
