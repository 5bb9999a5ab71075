package sim

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	publicpki "github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// adminAt returns a client of one machine, with the credential in dir. The caller closes it.
func (s *stage) adminAt(m *machine, dir string) *admin.Client {
	a, err := admin.Dial(context.Background(), admin.Config{
		Addrs: []string{m.mgmt()}, PKI: dir, Network: s.host(adminIP), Clock: clock{start: s.start, rate: 1},
	})
	rig.Must(s.t, err)
	return a
}

// newOperator returns the directory of a new admin's credential.
func (s *stage) newOperator(name string) string {
	dir := s.t.TempDir()
	_, err := s.admin.CreateOperator(s.c.within(patience), admin.OperatorRequest{Name: name, Role: publicpki.RoleAdmin, Out: dir})
	rig.Must(s.t, err)
	return dir
}

// expectDebug requests a machine's debug data with the credential in dir.
func (s *stage) expectDebug(m *machine, dir string, want wire.Code) {
	s.t.Helper()
	a := s.adminAt(m, dir)
	defer a.Close()
	if _, err := a.Debug(s.c.within(patience)); wire.CodeOf(err) != want {
		s.t.Errorf("debug data of %s: %v, want %v", m.name, err, want)
	}
}

// TestRestartedNodeKeepsRevocations: one voter restarts alone after a crash of all nodes. Then the spare starts, which
// was down during the revocations.
func TestRestartedNodeKeepsRevocations(t *testing.T) {
	scene(t, func(s *stage) {
		voter, spare := s.followers()[0], s.spare()
		ann := s.newOperator("ann")
		bob := s.newOperator("bob")
		spare.stop(true)
		eve := s.newOperator("eve")
		certs, err := pki.Show(s.pki())
		rig.Must(t, err)
		revoker := s.adminAt(voter, ann)
		defer revoker.Close()
		_, err = revoker.RevokeOperator(s.c.within(patience), "bob")
		rig.Must(t, err)
		_, err = revoker.RevokeUnknownOperator(s.c.within(patience), certs[0].ID)
		rig.Must(t, err)
		for _, m := range s.machines {
			m.stop(false)
		}
		for _, m := range []*machine{voter, spare} {
			m.boot()
			time.Sleep(10 * time.Second)
			s.expectDebug(m, ann, wire.Code_OK)
			s.expectDebug(m, bob, wire.Code_NOT_AUTHORISED)
			s.expectDebug(m, s.pki(), wire.Code_NOT_AUTHORISED)
		}
		s.expectDebug(voter, eve, wire.Code_OK)
	})
}

// TestStaleNodeKeepsRevocations: a node that cannot apply the log still reaches the cluster. It serves operators, but none
// that was revoked meanwhile.
func TestStaleNodeKeepsRevocations(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		ann := s.adminAt(m, s.newOperator("ann"))
		defer ann.Close()
		bob := s.adminAt(m, s.newOperator("bob"))
		defer bob.Close()
		m.disk.leaveFree(0)
		time.Sleep(10 * time.Second)
		revoker := s.adminAt(s.leader(), s.pki())
		defer revoker.Close()
		_, err := revoker.RevokeOperator(s.c.within(patience), "bob")
		rig.Must(t, err)

		if _, err := ann.Status(s.c.within(patience)); err != nil {
			t.Errorf("the status of a full node: %v", err)
		}
		if _, err := bob.Status(s.c.within(patience)); wire.CodeOf(err) != wire.Code_NOT_AUTHORISED {
			t.Errorf("a revoked operator gets the status of a full node: %v", err)
		}
	})
}

// TestCutOffNodeKeepsRevocations: a revoked operator's request waits at a node until its partition heals.
func TestCutOffNodeKeepsRevocations(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		bob := s.adminAt(m, s.newOperator("bob"))
		defer bob.Close()
		revoker := s.adminAt(s.leader(), s.pki())
		defer revoker.Close()
		cut := func(is bool) {
			for _, other := range s.machines {
				s.net.shape(m.ip, other.ip, func(l *link) { l.cut = is && other != m })
				s.net.shape(other.ip, m.ip, func(l *link) { l.cut = is && other != m })
			}
		}
		cut(true)
		_, err := revoker.RevokeOperator(s.c.within(time.Minute), "bob")
		rig.Must(t, err)

		time.AfterFunc(100*time.Millisecond, func() { cut(false) })
		_, _, err = bob.CreateAPIToken(s.c.within(patience), admin.APITokenRequest{Name: "late"})
		tokens, listErr := revoker.APITokens(s.c.within(patience))
		if err == nil || listErr != nil || len(tokens) > 0 {
			t.Errorf("a revoked operator has created %v: %v, %v", tokens, err, listErr)
		}
	})
}

// TestCutOffNodeServesNoRevokedAPIToken: the node's management port is closed, so it does not learn of the revocation.
// Back ends still reach its HTTP API.
func TestCutOffNodeServesNoRevokedAPIToken(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		leader, victim := s.leader(), s.followers()[0]
		revoker := s.adminOf(leader)
		defer revoker.Close()
		token, _, err := revoker.CreateAPIToken(s.c.within(patience), admin.APITokenRequest{Name: "stolen"})
		rig.Must(s.t, err)
		for id, owner := range map[string]*machine{"near": victim, "far": leader} {
			_, err := s.openAt(id, owner, time.Hour).Put(s.c.within(patience), "k", []byte("1"))
			rig.Must(s.t, err)
		}
		paths := []string{"/v1/sessions/near/keys/k", "/v1/sessions/far/keys/k", "/v1/sessions"}
		for _, path := range paths {
			rig.Must(s.t, s.getOverHTTP(victim, path, token))
		}

		s.block(blockage{node: victim, dir: inbound, ports: mgmtPort})
		ends := time.After(s.serviceTime())
		_, err = revoker.RevokeAPIToken(s.c.within(patience), "stolen")
		rig.Must(s.t, err)
		<-ends
		for _, path := range paths {
			if s.getOverHTTP(victim, path, token) == nil {
				s.t.Errorf("a revoked token reads %s", path)
			}
		}
	})
}

// getOverHTTP sends a back end's GET request to a machine, and returns an error unless the status is 200.
func (s *stage) getOverHTTP(m *machine, path, token string) error {
	req, err := http.NewRequestWithContext(s.c.within(callTime), http.MethodGet, "http://"+m.user()+path, nil)
	rig.Must(s.t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return s.host(adminIP).Dial(ctx, addr) },
		DisableKeepAlives: true,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return nil
}
