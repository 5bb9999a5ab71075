package cli

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

func TestSessionsThatMessagesOpenedCloseOnlyOnRequest(t *testing.T) {
	mux := shopMux()
	mux.Handle("mail", func(tx *handlers.Tx, to []byte) ([]byte, error) {
		return nil, tx.Opening(handlers.NewSession{}).Send(string(to), "append", []byte(`"hello"`))
	})
	s := startShop(t, mux)
	s.expect(t, exitOK, "session open --id diary --identity ada")
	cluster := clusterFlags{addrs: []string{s.addr}, pki: s.machine["BATON_PKI"], timeout: time.Minute}
	eve, err := (&clientFlags{clusterFlags: cluster, identity: "eve"}).dial(t.Context())
	rig.Must(t, err)
	defer eve.Close()
	own, err := eve.Open(t.Context(), baton.OpenOptions{ID: "own"})
	rig.Must(t, err)
	for _, to := range []string{"inbox", "diary"} {
		_, err = own.Call(t.Context(), "mail", []byte(to))
		rig.Must(t, err)
		s.await(t, "session list --identity eve", to)
	}
	s.expect(t, exitOK, "session close --identity eve --yes", "closed 1", "--by-messages")
	s.expect(t, exitOK, "session show inbox")
	s.expect(t, exitOK, "session close --identity eve --by-messages --yes", "closed 1")
	s.expect(t, exitRefused, "session show inbox")
	s.expect(t, exitOK, "session show diary")
}

func TestClosingByPrefixCountsFirst(t *testing.T) {
	s := startShop(t, shopMux())
	for _, id := range []string{"quiz-1", "quiz-2", "diary"} {
		s.expect(t, exitOK, "session open --id "+id)
	}
	s.expect(t, exitUsage, "session close --prefix quiz-", "2 sessions", "--yes")
	s.expect(t, exitOK, "session close --prefix quiz- --yes", "closed 2")
	s.expect(t, exitRefused, "session show quiz-1")
	s.expect(t, exitOK, "session show diary")
}
