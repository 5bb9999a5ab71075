package demo

import (
	"context"
	"encoding/hex"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

// observers are clients, attached beside the load to shared sessions of one
// node, that do not turn away from a silent node.
type observers struct {
	ledger   *checker.Ledger
	client   *baton.Client
	sessions []*baton.Session
	cancel   context.CancelFunc
	reads    sync.WaitGroup
}

// observerSilence is longer than any stall: an observer keeps waiting at the
// node that it knows.
const observerSilence = time.Minute

// observe attaches observers to shared sessions of n. Fewer than could be, even
// none, is no fault: they only sharpen the demo.
func (d *demo) observe(ctx context.Context, n *localcluster.Node) *observers {
	o := &observers{ledger: d.ledger}
	ctx, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.User}, PKI: d.cluster.PKI, ResponseTimeout: observerSilence, RequestTimeout: demoMax})
	if err != nil {
		return o
	}
	o.client = c
	owned := d.ledger.Owned(n.Name)
	for _, k := range d.ledger.History().Keys {
		if _, here := owned[k.Session]; !here || !k.Shared || len(o.sessions) == observersMax {
			continue
		}
		secret, err := hex.DecodeString(k.Secret)
		if err != nil {
			continue
		}
		s, err := c.Resume(ctx, k.Session, secret)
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
	return o.ledger.Do(s.ID(), checker.KindCount, func() (int64, baton.Reply, error) {
		return workload.ReadVersion(ctx, s, checker.KeyCounter)
	})
}

// ask begins a read of each session's counter. The requests go out to the
// stopped node; it finds them when it wakes up.
func (o *observers) ask(ctx context.Context) {
	ctx, o.cancel = context.WithCancel(ctx)
	for _, s := range o.sessions {
		o.reads.Add(1)
		go func() {
			defer o.reads.Done()
			_ = o.read(ctx, s)
		}()
	}
	// Time for the packets to leave; nothing depends on it but how sharp the
	// demo is.
	time.Sleep(paceFor)
}

// wait waits for the reads' answers.
func (o *observers) wait(limit time.Duration) bool {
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
