package main

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// Alarms are set by a client and run at whatever node owns the session then.

const (
	// alarmPause is between two alarms. A session runs them one after the other.
	alarmPause = 250 * time.Millisecond
	// alarmMax is how far away an alarm is at most.
	alarmMax = 10 * time.Second
	// alarmEarly is how early an alarm may run where clocks differ in rate: by a tenth of
	// alarmMax, and more because a node estimates the log's time from entries that are
	// some seconds old.
	alarmEarly = alarmMax/10 + time.Second
)

// remind sets an alarm.
func (n *lane) remind(s *baton.Session, client int, rng *rand.Rand) {
	n.setAlarm(s, client, control.Reminder{Name: n.unique(rng), After: time.Duration(rng.Int64N(int64(alarmMax)))})
}

func (n *lane) setAlarm(s *baton.Session, client int, r control.Reminder) history.Op {
	r.Due = time.Now().Add(r.After).UnixNano()
	return n.do(client, history.Op{Key: "alarm", Kind: history.Alarm, Arg: r.Name}, func(ctx context.Context) (string, baton.Reply, error) {
		reply, err := s.Call(ctx, control.Remind, r.Encode())
		return "", reply, err
	})
}

// finalAlarms waits until every alarm of the lane has run that was acknowledged.
func (t *torture) finalAlarms(ctx context.Context, n *lane, s *baton.Session, ops []history.Op) {
	ledger := alarmLedger{session: n.id, ops: ops}
	if n.load.skewed {
		ledger.early = alarmEarly
	}
	ledger.set = func() history.Op {
		_, client := n.current()
		return n.setAlarm(s, client, control.Reminder{Name: "last", After: time.Millisecond})
	}
	ledger.read = func(ctx context.Context) (map[string][]time.Duration, error) {
		reply, err := s.Query(ctx, control.Reminded, nil)
		if err != nil {
			return nil, err
		}
		return parseReminded(reply.Payload)
	}
	counts, bad, err := ledger.settle(ctx)
	if err != nil {
		bad = append(
			bad,
			check.Violation{Check: classify("unavailable", err), Session: n.id, Detail: "its alarms cannot be read: " + err.Error()},
		)
	}
	t.add(counts)
	t.complain(bad...)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, times := range ledger.ran {
		t.late = append(t.late, times...)
	}
}

// alarmLedger compares the alarms that were set in a session with those that have run.
type alarmLedger struct {
	session string
	ops     []history.Op
	early   time.Duration // by how much an alarm may be early
	// read returns by how much each alarm was late, for each time that it has run.
	read func(context.Context) (map[string][]time.Duration, error)
	// set sets an alarm that is due at once.
	set func() history.Op

	ran map[string][]time.Duration // the last result of read
}

// settle waits until all acknowledged alarms have run. An alarm that is missing after finalLimit may only be
// late, so it counts as lost only if an alarm that is set after that time overtakes it. settle fails if it could never read.
func (l *alarmLedger) settle(ctx context.Context) (check.Counts, []check.Violation, error) {
	err := l.await(ctx, func() bool {
		counts, _ := check.Alarms(l.session, l.ops, l.ran, l.early)
		return counts.Lost == 0
	})
	if l.ran == nil {
		return check.Tally(l.ops), nil, err
	}
	if err != nil {
		last := l.set()
		l.ops = append(slices.Clip(l.ops), last)
		err = l.await(ctx, func() bool { return len(l.ran[last.Arg]) > 0 })
	}
	counts, bad := check.Alarms(l.session, l.ops, l.ran, l.early)
	if err != nil {
		counts, bad = excuseMissing(l.session, "alarms have not run", counts, bad)
	}
	return counts, bad, nil
}

// await reads until done returns true, for at most finalLimit.
func (l *alarmLedger) await(ctx context.Context, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, finalLimit)
	defer cancel()
	return proc.Poll(ctx, 200*time.Millisecond, func() error {
		ran, err := l.read(ctx)
		if err != nil {
			return err
		}
		l.ran = ran
		if !done() {
			return errors.New("an alarm has not run")
		}
		return nil
	})
}

func parseReminded(text []byte) (map[string][]time.Duration, error) {
	ran := map[string][]time.Duration{}
	for line := range bytes.Lines(text) {
		words := bytes.Fields(line)
		for _, w := range words[1:] {
			late, err := strconv.ParseInt(string(w), 10, 64)
			if err != nil {
				return nil, err
			}
			ran[string(words[0])] = append(ran[string(words[0])], time.Duration(late))
		}
	}
	return ran, nil
}
