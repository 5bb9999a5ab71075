package main

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// Step is the result of one step of a tour.
type Step struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	TookUS int64  `json:"took_us"`
	Detail string `json:"detail,omitempty"` // the step's observation, or its error
}

// runStep runs a step and returns its result. do returns a description of its
// observation.
func runStep(name string, do func() (string, error)) Step {
	begun := time.Now()
	detail, err := do()
	s := Step{Name: name, OK: err == nil, TookUS: time.Since(begun).Microseconds(), Detail: detail}
	if err != nil {
		s.Detail = err.Error()
	}
	return s
}

// stage is a cluster's replicated state with a session on the first of two
// workers, and a migration of it to the second.
type stage struct {
	st        *store.Store
	index     uint64
	nowUS     uint64
	clusterID []byte
	key       migrate.SealKey
	owners    [2]*wire.Owner
	tok       migrate.Token
	m         *wire.Migration
}

const (
	stageSession   = "rehearsal"
	stageTimeoutUS = 15_000_000
	// stageLiveBytes is the live state in a rehearsed snapshot.
	stageLiveBytes = 64 << 10
)

func newStage() (*stage, error) {
	g := &stage{st: store.New(), clusterID: make([]byte, wire.IDBytes), key: migrate.SealKey{Key: make([]byte, migrate.SealKeyBytes)}}
	for _, b := range [][]byte{g.clusterID, g.key.Key} {
		if _, err := rand.Read(b); err != nil {
			return nil, err
		}
	}
	if _, err := g.apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: g.clusterID, ByteBudget: wire.ByteBudgetDefault}}}); err != nil {
		return nil, err
	}
	for i := range g.owners {
		name := fmt.Sprintf("n%d", i+1)
		res, err := g.apply(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: name, Name: name, Nonce: []byte(name)}}})
		if err != nil {
			return nil, err
		}
		g.owners[i] = &wire.Owner{Worker: name, Incarnation: res.GetEpoch()}
	}
	_, err := g.apply(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session: stageSession, Nonce: g.clusterID, SecretHash: bytes.Repeat([]byte{1}, wire.SecretBytes),
		TtlUs: uint64(wire.TTLDefault / time.Microsecond), Owner: g.owners[0], DeadlineUs: stageTimeoutUS,
	}}})
	return g, err
}

// apply commits one command; a refusal is an error.
func (g *stage) apply(cmd *wire.Command) (*wire.Result, error) {
	g.index++
	res, _ := g.st.Apply(g.index, &wire.Entry{TimeUs: g.nowUS, Commands: []*wire.Command{cmd}})
	if code := res[0].GetCode(); code != wire.Code_OK {
		return res[0], wire.Errorf(code, "the log refused it")
	}
	return res[0], nil
}

// mintToken generates a migration token. The token becomes valid when begin commits
// it.
func (g *stage) mintToken() (err error) {
	g.tok, err = migrate.NewToken(rand.Reader)
	return err
}

// beginMigration commits BeginMigration, as a move does.
func (g *stage) beginMigration() error {
	row := g.st.Row(stageSession)
	p := migrate.Params{
		Request:   migrate.Request{Session: stageSession, Reason: wire.Reason_REASON_ADMIN_REQUEST, Priority: migrate.PriorityDefault},
		Nonce:     g.tok[:wire.IDBytes],
		Token:     g.tok,
		ClusterID: g.clusterID,
		Timeout:   stageTimeoutUS * time.Microsecond,
	}
	to := g.owners[0]
	if row.GetOwner().GetWorker() == to.GetWorker() {
		to = g.owners[1]
	}
	cmd, err := beginCommandOfMove(p, &migrate.Plan{Source: row.GetOwner(), Target: to, SourceEpoch: row.GetEpoch()}, g.nowUS)
	if err != nil {
		return err
	}
	res, err := g.apply(cmd)
	g.m = res.GetMigration()
	return err
}

// beginCommandOfMove runs a move from its request to the command that begins it, and
// returns that command.
func beginCommandOfMove(p migrate.Params, plan *migrate.Plan, nowUS uint64) (*wire.Command, error) {
	if err := p.Request.Validate(); err != nil {
		return nil, err
	}
	h := migrate.NewMove(p, 0)
	h.Step(0, migrate.Input{Kind: migrate.InStart})
	h.Step(0, migrate.Input{Kind: migrate.InChecked, Plan: plan})
	actions := h.Step(0, migrate.Input{Kind: migrate.InConfirmed, TimeUS: nowUS})
	if len(actions) != 1 || actions[0].Command.GetBegin() == nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "the move did not begin")
	}
	return actions[0].Command, nil
}

func (g *stage) binding() migrate.Binding { return migrate.BindingOf(g.clusterID, g.m) }

func (g *stage) checkToken(b migrate.Binding) error {
	m := g.m
	if m != nil {
		m = g.st.Migration(m.GetId())
	}
	return migrate.CheckToken(g.tok, b, m, g.nowUS)
}

// sealSnapshot creates and seals the connection state with n bytes of live state.
func (g *stage) sealSnapshot(n int) (sealed []byte, digest uint64, err error) {
	cs := &wire.ConnectionState{
		Version: migrate.SnapshotVersion, ClusterId: g.clusterID, Migration: g.m.GetId(), Session: stageSession,
		SourceEpoch: g.m.GetSourceEpoch(), Target: g.m.GetTarget().GetWorker(), Change: g.st.Row(stageSession).GetChange(),
		Live: make([]byte, n), HasLive: true,
	}
	return migrate.Seal(g.key, g.binding(), cs, rand.Reader)
}

func (g *stage) commitPivot(digest uint64) error {
	_, err := g.apply(&wire.Command{Kind: &wire.Command_Pivot{Pivot: &wire.CommitPivot{
		Migration: g.m.GetId(), Change: g.st.Row(stageSession).GetChange(), Digest: digest, Attested: g.m.GetId(),
	}}})
	return err
}

// expectCode returns an error unless err has the code want.
func expectCode(want wire.Code, err error) (string, error) {
	if got := wire.CodeOf(err); got != want {
		return "", fmt.Errorf("%v instead of the refusal %s: %w", got, want.Label(), err)
	}
	return "refused: " + want.Label(), nil
}
