package demo

import (
	"context"
	"encoding/hex"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// observers is an extra client that reads shared sessions at one node, and keeps waiting for that
// node when it stops responding. It exposes stale reads from a node that was suspended.
type observers struct {
	ledger   *checker.Ledger
	client   *baton.Client
	sessions []*baton.Session
	cancel   context.CancelFunc
	reads    sync.WaitGroup
}

// observerTimeout is longer than any suspension of a node, so that the observers' client never
// switches to another node.
const observerTimeout = time.Minute

// attachObservers attaches a new client to shared sessions that n owns. It ignores errors, because
// the demo is valid without observers, only less thorough.
func (d *demo) attachObservers(ctx context.Context, n *localcluster.Node) *observers {
	o := &observers{ledger: d.ledger}
	// This timeout covers only dialing and attaching. A read that timed out on a slow machine would fail the demo.
	attaching, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	c, err := baton.Dial(
		attaching,
		baton.ClientConfig{Addrs: []string{n.User}, PKI: d.cluster.PKI, ResponseTimeout: observerTimeout, RequestTimeout: demoTimeout},
	)
	if err != nil {
		return o
	}
	o.client = c
	owned := d.ledger.SessionsOwnedBy(n.Name)
	for _, k := range d.ledger.History().Keys {
		if _, here := owned[k.Session]; !here || !k.Shared || len(o.sessions) == observersMax {
			continue
		}
		secret, err := hex.DecodeString(k.Secret)
		if err != nil {
			continue
		}
		s, err := c.Resume(attaching, k.Session, secret)
		if err != nil {
			continue
		}
		if err := o.read(ctx, s); err == nil && s.Owner().Name == n.Name {
			o.sessions = append(o.sessions, s)
		}
	}
	return o
}

func (o *observers) read(ctx context.Context, s *baton.Session) error {
	return o.ledger.RunAndRecord(s.ID(), checker.KindCount, func() (int64, baton.Reply, error) {
		return checker.ReadVersion(ctx, s, checker.KeyCounter)
	})
}

// startReads starts a read of each session's counter. The requests wait in the suspended node's
// socket until that node resumes.
func (o *observers) startReads(ctx context.Context) {
	ctx, o.cancel = context.WithCancel(ctx)
	for _, s := range o.sessions {
		o.reads.Go(func() {
			_ = o.read(ctx, s)
		})
	}
	// Give the packets time to leave. If that is too short, the demo is only less thorough.
	time.Sleep(paceLead)
}

// waitReads waits up to limit for the reads to complete. On a timeout it cancels them and returns
// false.
func (o *observers) waitReads(limit time.Duration) bool {
	done := make(chan struct{})
	go func() { o.reads.Wait(); close(done) }()
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-done:
		return true
	case <-t.C:
		o.cancel()
		<-done
		return false
	}
}

func (o *observers) close() {
	if o.cancel != nil {
		o.cancel()
	}
	o.reads.Wait()
	if o.client != nil {
		_ = o.client.Close()
	}
}
