package trust

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// recordInterval is how often a node compares its PKI directory with its record, and recordTimeout bounds the update.
	recordInterval = 10 * time.Second
	recordTimeout  = 5 * time.Second
)

// machine describes the keys on a node's machine. Only machines with a shared authority are recorded.
type machine struct {
	Node      pki.Holder
	Worker    string       // the node's id; empty during its enrolment
	JoinToken []byte       // the token's id during the enrolment
	Held      []pki.Holder // see pki.Identity.Held
}

// RecordEnrolment records that a join token has obtained a certificate (DER).
func (r *Registry) RecordEnrolment(ctx context.Context, certificate, token []byte) error {
	if !r.cfg.Identity.IsShared() {
		return nil
	}
	node, err := r.cfg.Identity.Verify(certificate)
	if err != nil {
		return err
	}
	return r.recordMachine(ctx, machine{Node: node, JoinToken: token})
}

// RecordSelf records the keys on this node's machine, unless they are on record. It logs a failure.
func (r *Registry) RecordSelf(ctx context.Context) {
	id := r.cfg.Identity
	if !id.IsShared() {
		return
	}
	m := machine{Worker: r.cfg.Roster.Self}
	var err error
	if m.Node, err = id.Verify(id.Certificate()); err == nil {
		m.Held, err = id.Held()
	}
	if err == nil && !r.isOnRecord(m) {
		err = r.recordMachine(ctx, m)
	}
	if err != nil && ctx.Err() == nil {
		r.cfg.Log.Warn("the keys of this machine are not on record yet, which a lock-out needs: retrying", "err", err)
	}
}

// Run calls RecordSelf regularly until ctx ends. Each time it also asks one node for a newer lock-out, in case this
// node was cut off together with the locked-out machine.
func (r *Registry) Run(ctx context.Context) {
	for i := 0; r.cfg.Identity.IsShared() && env.Sleep(ctx, r.cfg.Clock, recordInterval) == nil; i++ {
		if workers := r.cfg.Roster.ClusterWorkers(); len(workers) > 1 {
			r.fetchLockOut(ctx, workers[i%len(workers)].GetEndpoint().MgmtAddr())
		}
		r.RecordSelf(ctx)
	}
}

func (r *Registry) isOnRecord(m machine) bool {
	old := r.read()
	if old == nil {
		return false
	}
	t := proto.CloneOf(old)
	r.putMachine(t, m)
	return proto.Equal(t, old)
}

func (r *Registry) recordMachine(ctx context.Context, m machine) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if r.cfg.Cells.ID() == wire.FirstCell {
		_, err = r.commitMachine(ctx, m)
	} else {
		_, err = cells.Call(ctx, r.cfg.Cells, wire.FirstCell, callRecordMachine, m)
	}
	return err
}

func (r *Registry) commitMachine(ctx context.Context, m machine) (struct{}, error) {
	return struct{}{}, r.update(ctx, func(cmd *wire.SetTrust) error {
		if cmd.Trust.GetSuccession().HasReplaced(m.Node.Authority) {
			return errOutdated
		}
		r.putMachine(cmd.Trust, m)
		return nil
	})
}

// putMachine adds m to t. It never changes the maker of a record, and never forgets that a machine has held a key.
func (r *Registry) putMachine(t *wire.Trust, m machine) {
	now := r.cfg.Clock.Wall()
	node, added := put(t, m.Node, r.findMaker(t, m), now)
	if added {
		node.PublicKey, node.JoinToken = m.Node.PublicKey, m.JoinToken
	}
	node.Authority = m.Node.Authority
	if m.Worker != "" {
		if node.Revoked && !node.LockedOut && node.Worker != m.Worker { // it has founded a restored cluster
			setRetired(t, node, false)
		}
		node.Worker = m.Worker
	}
	for _, h := range m.Held {
		if h.ID != node.Id && !slices.Contains(node.Held, h.ID) && len(node.Held) < wire.CredentialsMax {
			node.Held = append(node.Held, h.ID)
		}
		if h.Role.IsOperator() && !h.IsNamedOperator() && h.Authority != "" {
			h.Name += "@" + node.Name
			operator, _ := put(t, h, node.Id, now)
			operator.BuiltIn = true
			if operator.MadeBy == node.Id { // copies on other machines are renewed at other times
				operator.Authority, operator.ExpiresUnix = h.Authority, h.NotAfter.Unix()
			}
		}
	}
}

// findMaker returns the made_by for a machine that is not in t.
func (r *Registry) findMaker(t *wire.Trust, m machine) string {
	if m.JoinToken == nil && !slices.ContainsFunc(t.Credentials, func(c *wire.Credential) bool { return isMachine(c) && r.isValid(c) }) {
		return "" // the cluster's first machine
	}
	maker := wire.UnknownMaker
	r.cfg.View(func(st *state.Reader) {
		for _, token := range st.JoinTokens() {
			if bytes.Equal(token.GetId(), m.JoinToken) {
				maker = token.GetMadeBy()
			}
		}
	})
	return maker
}

// FetchLockOuts asks all nodes that this node knows for a newer lock-out, and installs it. A starting node does so
// before it accepts connections, because its log would bring the lock-out only afterwards.
func (r *Registry) FetchLockOuts(ctx context.Context) {
	if r.cfg.Identity.IsShared() {
		r.forEachPeer(func(addr string) { r.fetchLockOut(ctx, addr) })
	}
}

// forEachPeer calls fn concurrently with the address of each other node that this node knows, and waits for the calls.
func (r *Registry) forEachPeer(fn func(addr string)) {
	addrs := slices.Clone(r.cfg.Join)
	for _, s := range r.cfg.Roster.Servers() {
		addrs = append(addrs, s.Addr)
	}
	for _, w := range r.cfg.Roster.ClusterWorkers() {
		addrs = append(addrs, w.GetEndpoint().MgmtAddr())
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == r.cfg.Addr })
	slices.Sort(addrs)
	var wg sync.WaitGroup
	for _, addr := range slices.Compact(addrs) {
		wg.Go(func() { fn(addr) })
	}
	wg.Wait()
}

func (r *Registry) fetchLockOut(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, roster.CallTimeout)
	defer cancel()
	if s, err := callSuccession.Call(ctx, r.cfg.Roster.Peers, addr, r.cfg.Identity.Authority()); err == nil {
		r.cfg.Install(s)
	}
}
