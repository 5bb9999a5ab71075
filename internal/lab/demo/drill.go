package demo

import (
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

const (
	// drillThinkTime is the mean pause between two calls of a drill's session.
	drillThinkTime = 250 * time.Millisecond
	// drillWarmup is how long the sessions are called before the kill, so that their clients have
	// opened their standby connections.
	drillWarmup = 2 * time.Second
	// FailoverTimeout is how long a drill or benchmark waits for a killed node's sessions to be served again.
	FailoverTimeout = 30 * time.Second
)

// DrillOptions configure Drill.
type DrillOptions struct {
	Cluster  Target
	Node     string // name of the node to kill, or "leader"
	Sessions int    // number of sessions that the drill opens on that node
	Standby  bool   // clients keep a connection to their session's successor
	Logf     Logf
}

// DrillResult is the result of Drill.
type DrillResult struct {
	Node   string `json:"node"`
	Leader bool   `json:"leader"`
	// Sessions is the number of sessions that the drill opened and called. Moved is the number of
	// all sessions with clients that got a new owner.
	Sessions   int             `json:"sessions"`
	Moved      int             `json:"moved"`
	ServedUS   admin.Quantiles `json:"served_us"`
	Unserved   int             `json:"unserved"`
	Lost       int64           `json:"lost"`
	Duplicated int64           `json:"duplicated"`
	Refused    int64           `json:"refused"`
	Timeline   Timeline        `json:"timeline"`
	Verify     admin.Verdict   `json:"verify"`
	Why        string          `json:"why,omitempty"`
	// Unread reports that the final read of a session failed.
	Unread bool `json:"-"`
}

// Drill opens sessions on a node of a live cluster, makes the node exit, and measures when the
// sessions are served again.
func Drill(ctx context.Context, d DrillOptions) (out DrillResult, err error) {
	name := d.Node
	st, err := d.Cluster.FetchStatus(ctx)
	if err != nil {
		return out, err
	}
	if name == "leader" {
		name = st.Leader
	}
	// From here on, admin requests go only to the other nodes, which outlive the kill.
	d.Cluster.MgmtAddrs = nil
	var users []string
	for _, n := range st.Nodes {
		if n.Name != name {
			d.Cluster.MgmtAddrs = append(d.Cluster.MgmtAddrs, n.Endpoint.MgmtAddr())
		}
		users = append(users, n.Endpoint.UserAddr())
	}
	if len(d.Cluster.MgmtAddrs) == 0 {
		return out, LocalError{errors.New("there is no other node to take the sessions")}
	}
	v := workload.NewSurvivors(drillThinkTime)
	defer v.Close()
	c, err := baton.Dial(
		ctx,
		baton.ClientConfig{
			Addrs:          users,
			PKI:            d.Cluster.PKI,
			NoStandby:      !d.Standby,
			RequestTimeout: workload.CallTimeout,
			Credentials:    d.Cluster.createOpenToken,
		},
	)
	if err != nil {
		return out, err
	}
	v.Clients = append(v.Clients, c)
	d.Logf("opening %d sessions on %s", d.Sessions, name)
	if err := v.Open(ctx, d.Sessions, func(int) string { return name }); err != nil {
		return out, err
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	v.Run(load)
	select {
	case <-time.After(drillWarmup):
	case <-ctx.Done():
		return out, LocalError{errors.New("interrupted before the kill; nothing was harmed")}
	}
	out, err = d.killAndMeasure(ctx, v, name)
	stop()
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), workload.CallTimeout)
	defer cancel()
	v.Finish(cleanup)
	if err != nil {
		return out, err
	}
	out.Sessions = d.Sessions
	out.Lost, out.Duplicated, out.Refused, out.Why = v.Lost.Load(), v.Duplicated.Load(), v.Refused.Load(), v.LastFailure()
	out.Unread = v.Unread > 0
	return out, nil
}

// killAndMeasure kills the node, waits until the drill's sessions are served again, and fetches the
// failover's timeline and the cluster's verdict.
func (d *DrillOptions) killAndMeasure(ctx context.Context, v *workload.Survivors, name string) (out DrillResult, err error) {
	a, err := d.Cluster.DialAdmin(ctx)
	if err != nil {
		return out, err
	}
	defer a.Close()
	owned, _ := v.OwnedBy(name)
	request, cancel := context.WithTimeout(ctx, d.Cluster.Timeout)
	requested := time.Now()
	killed, err := a.Kill(request, name)
	cancel()
	if err != nil {
		return out, err
	}
	v.CallNow(owned)
	d.Logf("%s was killed", name)
	wait, cancel := context.WithTimeout(ctx, FailoverTimeout)
	took, missing := v.WaitServed(wait, owned, requested)
	cancel()
	out = DrillResult{Node: killed.Node, Leader: killed.Leader, ServedUS: checker.QuantilesOf(took), Unserved: missing}
	request, cancel = context.WithTimeout(ctx, d.Cluster.Timeout)
	defer cancel()
	all, err := a.Failovers(request)
	if err != nil {
		return out, err
	}
	out.Timeline = FindTimeline(all, killed.Node, killed.At)
	out.Timeline.ServedUS = out.ServedUS.Max
	for _, f := range all {
		if f.Node == killed.Node && f.FencedAt.After(killed.At) {
			out.Moved = f.Sessions
		}
	}
	out.Verify, err = a.Verify(request)
	out.Verify.Hashes = nonNil(out.Verify.Hashes)
	out.Verify.Violations = nonNil(out.Verify.Violations)
	out.Verify.Unreachable = nonNil(out.Verify.Unreachable)
	return out, err
}
