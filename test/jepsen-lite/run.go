package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
	"github.com/baton-cluster/baton/test/talk"
)

// options of a run.
type options struct {
	node     string // the node program; empty: built from this repository
	sdk      string // the built TypeScript SDK; empty: that of this repository
	duration time.Duration
	seed     uint64
	nodes    int // of all cells
	cells    int
	clients  int
	slots    int
	accounts int
	think    time.Duration
	kinds    []nemesis.Kind
	opening  bool   // the plan is nemesis.DefaultPlan
	dir      string // keep everything here; empty: a directory that goes, if the run passes
	spaces   bool   // hosts have network namespaces of their own, and a firewall
	inside   bool   // this is the process in the namespace
	failFast bool   // the first finding ends the run
	skipped  []string
	page     string   // file of the report as a page
	args     []string // what else has to be given to draw the same run again
	progress io.Writer
}

// report is what a run ends with.
type report struct {
	Verdict            verdict           `json:"verdict"`
	OK                 bool              `json:"ok"`
	Seed               uint64            `json:"seed"`
	Duration           string            `json:"duration"` // as asked for
	Args               []string          `json:"args"`     // besides
	Skipped            []string          `json:"skipped"`  // what could not be done here, and why
	DurationUS         int64             `json:"duration_us"`
	Sessions           int               `json:"sessions"`
	Ops                int               `json:"ops"`
	Counts             check.Counts      `json:"counts"`
	Keys               int               `json:"keys"` // of Redis clients
	KeyCounts          check.Counts      `json:"key_counts"`
	HTTP               *httpCounts       `json:"http,omitempty"`     // nil if no apps could run
	Overload           *overloadCounts   `json:"overload,omitempty"` // nil if the run had no such phase
	Epochs             int               `json:"epochs"`             // distinct (session, epoch) that served
	OwnershipIntervals int               `json:"servings"`           // records of nodes that were compared
	Leased             int               `json:"leased"`             // reads that were answered under a lease
	Proofs             int               `json:"proofs"`             // that a process had ended, and its node was fenced for it
	Tally              tally             `json:"tally"`
	Bank               bank.Counts       `json:"bank"`
	Streams            talk.Counts       `json:"streams"`
	Size               growth            `json:"size"`
	LatencyUS          admin.Quantiles   `json:"latency_us"`
	Alarms             int               `json:"alarms"`
	LateUS             admin.Quantiles   `json:"late_us"` // how late they have run
	Plan               []nemesis.Fault   `json:"plan"`
	Faults             []nemesis.Event   `json:"faults"`
	Spans              []nemesis.Span    `json:"spans"`
	Verify             admin.Verdict     `json:"verify"`
	Violations         []check.Violation `json:"violations"`
	Undecided          []check.Violation `json:"undecided"`          // checks that ran out of time
	DelayUS            int64             `json:"delay_us"`           // the longest delay of a packet in the tester
	TooBusy            string            `json:"too_busy,omitempty"` // why the run has given up on this machine
	Dir                string            `json:"dir,omitempty"`      // data and logs
	Page               string            `json:"page,omitempty"`     // the report as a page
}

// limits of what comes after the load, so that a run always ends.
const (
	warm         = 3 * time.Second // calm at the start
	bootLimit    = 60 * time.Second
	recoverLimit = 60 * time.Second
	verifyLimit  = 30 * time.Second
	searchLimit  = 5 * time.Minute // of Porcupine for one key: a hang's limit, for slow machines too
	collectEvery = 500 * time.Millisecond

	shortSearchLimit = 2 * time.Second // in a run that has ended early
)

// torture is one run.
type torture struct {
	options
	cluster  *cluster
	rec      *history.Recorder
	load     *load
	keys     *keyLoad
	http     *httpLoad // nil if no apps can run
	bank     *bank.Bank
	talks    *talkLoad
	delay    delayMeter
	endEarly func() // ends the faults, the load and the final reads
	// hasReadAll is set once each session has been read after the healing.
	hasReadAll bool

	// interrupted is set when a signal has ended the run. Checks fail from then on, which means nothing.
	interrupted atomic.Bool

	mu         sync.Mutex
	violations []check.Violation
	undecided  []check.Violation
	hasEnded   bool   // endEarly was called
	tooBusy    string // see report.TooBusy
	demands    []demand
	faults     []nemesis.Event
	spans      []nemesis.Span
	counts     check.Counts
	keyCounts  check.Counts
	size       growth
	shed       *overloadCounts
	late       []time.Duration // how late alarms have run
}

// complain records the findings of a check on the running cluster. A deadline that was missed on a busy machine is
// undecided, and ends the run. An early end cancels such checks, so what they find afterwards means nothing.
func (t *torture) complain(findings ...check.Violation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.hasEnded || t.interrupted.Load() {
		return
	}
	for _, v := range findings {
		if excuse := t.delay.excuse(); excuse != "" && slices.Contains(deadlineChecks, v.Check) {
			t.tooBusy, v.Check = excuse, check.Undecided
		}
		t.addFinding(v)
		if t.tooBusy != "" || t.failFast {
			t.hasEnded = true
			t.endEarly()
		}
	}
}

// complainOfRecords records the findings of a check on histories or logs. They also count after an early end.
func (t *torture) complainOfRecords(findings ...check.Violation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, v := range findings {
		t.addFinding(v)
	}
}

// addFinding records and prints a finding. t.mu is held.
func (t *torture) addFinding(v check.Violation) {
	if v.Check == check.Undecided {
		t.undecided = append(t.undecided, v)
		t.say("%s", v)
	} else {
		t.violations = append(t.violations, v)
		t.say("VIOLATION %s", v)
	}
}

func (t *torture) recordFault(e nemesis.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.faults = append(t.faults, e)
	t.cluster.timeline.Info("fault", "what", e.What)
	t.say("%s", e.What)
}

func (t *torture) recordSpan(s nemesis.Span) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spans = append(t.spans, s)
}

func (t *torture) say(format string, args ...any) {
	if t.progress == nil {
		return
	}
	at := time.Duration(t.rec.Now())
	fmt.Fprintf(t.progress, "%7d ms  %s\n", at.Milliseconds(), fmt.Sprintf(format, args...))
}

// run builds, tortures and judges. An error means that it could not be done;
// what the cluster did wrong is in the report.
func run(ctx context.Context, o options) (report, error) {
	dir, remove, err := tempDir(o.dir)
	if err != nil {
		return report{}, err
	}
	defer func() { remove() }()
	if o.node, err = nodeProgram(ctx, o.node, dir); err != nil {
		return report{}, err
	}
	running, endEarly := context.WithCancel(ctx)
	defer endEarly()
	t := &torture{options: o, rec: history.NewRecorder(), endEarly: endEarly}
	defer context.AfterFunc(ctx, func() { t.interrupted.Store(true) })()
	onStarved := func() {
		t.complain(check.Violation{Check: check.Undecided, Detail: "no deadline can be judged on this machine"})
	}
	if err := t.delay.start(running, onStarved); err != nil {
		return report{}, err
	}
	r, err := t.setUpAndRun(running, dir)
	if err != nil {
		if r, err = t.excuseSetup(err); err != nil {
			return report{}, err
		}
	} else {
		err = errors.Join(t.writePage(&r, dir), t.keepHistories(r, dir))
	}
	if o.dir != "" || !r.OK || r.Verdict.exceedsBound() {
		r.Dir = dir
		remove = func() {}
	}
	return r, errors.Join(err, ctx.Err())
}

func (t *torture) newReport() report {
	return report{Seed: t.seed, Duration: t.duration.String(), Args: t.args}
}

// excuseSetup returns an undecided report if the setup has failed on a busy machine, and otherwise the setup's error.
func (t *torture) excuseSetup(err error) (report, error) {
	r := t.newReport()
	if r.TooBusy = t.delay.excuse(); r.TooBusy == "" {
		return r, err
	}
	r.Undecided = []check.Violation{{Check: check.Undecided, Detail: "the setup has not finished: " + err.Error()}}
	r.Verdict = verdict{Result: undecided, Unchecked: true}
	return r, nil
}

// setUpAndRun starts the cluster in dir, runs load and faults, and judges. It fails only in the setup.
func (t *torture) setUpAndRun(ctx context.Context, dir string) (_ report, err error) {
	o := t.options
	boot, cancel := context.WithTimeout(ctx, bootLimit)
	defer cancel()
	if t.cluster, err = newCluster(boot, o.node, dir, o.nodes, o.cells, o.clients, o.seed, o.spaces); err != nil {
		return report{}, err
	}
	defer t.cluster.close()
	timeline, err := os.Create(filepath.Join(dir, "clients.log"))
	if err != nil {
		return report{}, err
	}
	defer timeline.Close()
	t.cluster.timeline = slog.New(slog.NewTextHandler(timeline, nil))
	t.size.ClientsBefore = clientGoroutines()
	if _, t.size.Before, err = t.cluster.sizes(boot); err != nil {
		return report{}, err
	}
	err = t.dialAll(boot)
	defer t.load.closeClients()
	if err != nil {
		return report{}, err
	}
	if t.keys, err = newKeyLoad(t.load); err != nil {
		return report{}, err
	}
	defer t.keys.close()
	if err := t.openBank(boot); err != nil {
		return report{}, err
	}
	if err := t.openTalks(boot); err != nil {
		return report{}, err
	}
	defer t.talks.close()
	if sdk, err := findSDK(o.sdk); err != nil {
		t.skipped = append(t.skipped, fmt.Sprintf("HTTP callers, TypeScript apps, their faults and the overload: %v", err))
		t.kinds = slices.DeleteFunc(slices.Clone(t.kinds), nemesis.Kind.HitsApps)
	} else if t.http, err = newHTTPLoad(boot, t.load, sdk); err != nil {
		return report{}, err
	} else {
		defer t.http.close()
	}
	var plan []nemesis.Fault
	if o.cells == 1 {
		plan = t.drawPlan()
		t.say("seed %d: %d nodes, %d clients, %d slots, %d faults in %v", o.seed, o.nodes, o.clients, o.slots, len(plan), o.duration)
	} else {
		t.say("seed %d: %d cells, %d clients, %d slots", o.seed, o.cells, o.clients, o.slots)
	}
	t.torment(ctx, plan)
	r := t.judge(ctx)
	r.Plan = plan
	return r, nil
}

// drawPlan returns the faults of a run with one cell.
func (o options) drawPlan() []nemesis.Fault {
	if o.opening {
		return nemesis.DefaultPlan(o.seed, o.duration, warm, o.nodes, o.kinds)
	}
	return nemesis.Plan(o.seed, o.duration, warm, o.nodes, o.kinds)
}

// historiesMax are kept of sessions with violations.
const historiesMax = 10

// keepHistories leaves those of sessions with violations beside the logs.
func (t *torture) keepHistories(r report, dir string) error {
	by := map[string][]history.Op{}
	if !r.OK {
		by = history.BySession(t.rec.Ops())
	}
	kept := 0
	for _, v := range slices.Concat(r.Violations, r.Undecided) {
		ops := by[v.Session]
		delete(by, v.Session)
		if kept++; len(ops) == 0 || kept > historiesMax {
			continue
		}
		b, err := json.Marshal(ops)
		if err == nil {
			err = writeFile(filepath.Join(dir, "history-"+v.Session+".json"), b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pagePath returns the file for the page of a run whose data is in dir.
func (o options) pagePath(dir string) (string, error) {
	if o.page != "" {
		return filepath.Abs(o.page)
	}
	if o.dir != "" {
		return filepath.Join(dir, "report.html"), nil
	}
	root, err := proc.Root()
	if err != nil {
		root = os.TempDir()
	}
	pages := filepath.Join(root, "run", "jepsen")
	name := fmt.Sprintf("%s-seed-%d.html", time.Now().Format("20060102-150405"), o.seed)
	return filepath.Join(pages, name), os.MkdirAll(pages, 0o755)
}

// writePage writes the report as a page, and sets r.Page.
func (t *torture) writePage(r *report, dir string) (err error) {
	if r.Page, err = t.pagePath(dir); err != nil {
		return err
	}
	var b bytes.Buffer
	if err := t.write(&b, *r); err != nil {
		return err
	}
	return writeFile(r.Page, b.Bytes())
}

// nodeProgram returns the node program to test, built if none was given.
func nodeProgram(ctx context.Context, given, dir string) (string, error) {
	if given != "" {
		return filepath.Abs(given)
	}
	root, err := proc.Root()
	if err != nil {
		return "", err
	}
	out := filepath.Join(dir, "node")
	return out, buildNode(ctx, root, out, "")
}

// buildNode builds the node program, with an overlay that plants a mutant where
// one is given.
func buildNode(ctx context.Context, root, out, overlay string) error {
	return proc.BuildProgram(ctx, filepath.Join(root, "test", "jepsen-lite"), "./node", out, overlay)
}

// denseRun is up to how long a run reads as often as it can: a history is kept in
// memory to its end. A longer one has as many reads.
const denseRun = 5 * time.Minute

func (t *torture) dialAll(ctx context.Context) error {
	t.load = &load{
		rec:     t.rec,
		seed:    t.seed,
		think:   t.think,
		skewed:  t.cells == 1 && slices.Contains(t.kinds, nemesis.Skew),
		live:    map[string]bool{},
		lanes:   map[string]*lane{},
		poke:    make(chan struct{}),
		pace:    max(1, float64(t.duration)/float64(denseRun)),
		cluster: t.cluster,
		tally:   tally{Thefts: map[string]int{}},
		complain: func(kind, session, detail string) {
			t.complain(check.Violation{Check: kind, Session: session, Detail: detail})
		},
	}
	t.cluster.live, t.cluster.displace = t.load.ids, t.load.displaceAll
	t.cluster.complain = func(kind, detail string) { t.complain(check.Violation{Check: kind, Detail: detail}) }
	for i := range t.clients {
		c, err := t.cluster.dial(ctx, i)
		if err != nil {
			return err
		}
		t.load.clients = append(t.load.clients, c)
	}
	for i := range t.cluster.started {
		c, err := t.cluster.dialPinned(ctx, i)
		if err != nil {
			return err
		}
		t.load.pinned = append(t.load.pinned, c)
	}
	return nil
}

// torment runs load and faults for the run's duration, or through the script of cells. It returns when every
// operation has ended and every fault is undone. Streams may still run.
func (t *torture) torment(ctx context.Context, plan []nemesis.Fault) {
	span, cancel := context.WithCancel(ctx)
	defer cancel()
	collecting, stop := context.WithCancel(ctx)
	defer stop()
	var wg, collector sync.WaitGroup
	collector.Add(1)
	go func() {
		defer collector.Done()
		t.cluster.collect(collecting, collectEvery*time.Duration(t.cells))
	}()
	t.startTalks(ctx, span)
	wg.Go(func() { t.keys.run(span) })
	var apps nemesis.Apps
	if t.http != nil {
		apps = t.http.apps
		wg.Go(func() { t.http.run(span) })
	}
	wg.Go(func() { t.load.run(span, t.slots) })
	if t.cells == 1 {
		if t.opening && t.http != nil {
			t.shed = t.runOverload(span)
		}
		t.runPlan(span, plan, apps)
	} else {
		t.runCells(span)
	}
	cancel()
	wg.Wait()
	stop()
	collector.Wait()
}

// runPlan returns when the plan has ended, and its faults are undone.
func (t *torture) runPlan(ctx context.Context, plan []nemesis.Fault, apps nemesis.Apps) {
	r := &nemesis.Runner{World: t.cluster, Apps: apps, Now: t.rec.Now, Log: t.recordFault, Did: t.recordSpan}
	if t.cluster.voters > 1 { // or no node is a minority
		r.DemandService = t.demandService
	}
	if err := r.Run(ctx, plan, t.duration); err != nil {
		t.complain(check.Violation{Check: check.Undecided, Detail: err.Error()})
	}
}
