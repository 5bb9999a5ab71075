package server

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/admission"
)

func TestAlarmsCountAgainstTheRateOfTheirUser(t *testing.T) {
	t.Parallel()
	mux := handlers.NewMux()
	mux.Handle("later", func(tx *handlers.Tx, _ []byte) (_ []byte, err error) {
		for i := 0; i < 4 && err == nil; i++ {
			err = tx.SetAlarm(strconv.Itoa(i), time.Now(), nil)
		}
		return nil, err
	})
	mux.OnAlarm(func(tx *handlers.Tx, _ string, _ []byte) error { return tx.Put("k", make([]byte, 500<<10)) })
	n, _ := openSole(t, mux, func(cfg *Config) {
		cfg.UserRate = 256 << 10
		cfg.Authorize = func(context.Context, AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: "ada"}, nil
		}
	})
	c, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: n.cfg.PKI})
	check(t, err)
	defer c.Close()
	s, err := c.Open(t.Context(), baton.OpenOptions{})
	check(t, err)
	_, err = s.Call(t.Context(), "later", nil)
	check(t, err)

	ada := n.gate.Admit(admission.Credentials{Port: admission.WebSocket, Grant: &wire.Grant{Identity: "ada"}})
	defer ada.Leave()
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	rig.Eventually(t, "the user is over her rate", func() bool { return ada.Await(impatient, 0) != nil })
}
