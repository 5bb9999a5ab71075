package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// extract takes a backup, and returns one of its sessions.
func (w *world) extract(ctx context.Context, a *admin.Client, id string) *restore.Extract {
	var file bytes.Buffer
	_, err := a.SaveSnapshot(ctx, &file)
	rig.Must(w.t, err)
	x, err := restore.Read(&file, nil, func(other string) bool { return other == id })
	rig.Must(w.t, err)
	w.t.Cleanup(x.Close)
	return x
}

func restoreAs(ctx context.Context, a *admin.Client, x *restore.Extract, id string, o restore.Options) error {
	o.Timeout = cmp.Or(o.Timeout, time.Minute)
	s, err := x.First()
	if err == nil {
		_, err = restore.NewRestorer(x, a, o).Restore(ctx, s, id)
	}
	return err
}

func exportFirst(w io.Writer, x *restore.Extract) error {
	s, err := x.First()
	if err != nil {
		return err
	}
	return x.Export(w, s)
}

// loadRestores overwrites a session with its states at the counts 1 and 2 in turn, and returns its id. The session is
// always whole, and no node serves the former state after a restore has returned (S15).
func (w *world) loadRestores(a *admin.Client) string {
	const id = "restored"
	c, node := w.clients[0], w.machines[0].running()
	_, _, err := node.OpenSession(c.within(patience), server.SessionOptions{ID: id, TTL: baton.TTLNever})
	rig.Must(w.t, err)
	saved := map[string]*restore.Extract{}
	for range 2 {
		count, err := node.Call(c.within(patience), id, "bump", make([]byte, lateBytesMin))
		rig.Must(w.t, err)
		saved[string(count)] = w.extract(c.within(patience), a, id)
	}
	c.run(func(rng *rand.Rand) {
		for want, next := "1", "2"; c.pause(rng, 20*time.Second); want, next = next, want {
			restored := restoreAs(c.ctx, a, saved[want], id, restore.Options{Overwrite: true, Timeout: callTime}) == nil
			if restored {
				w.count("restored")
			}
			for _, m := range w.machines {
				if node := m.running(); node != nil {
					ctx, cancel := context.WithTimeout(c.ctx, time.Second)
					count, err := node.Query(ctx, id, "count with items", nil)
					cancel()
					if err == nil && restored && string(count) != want || baton.CodeOf(err) == baton.CodeUnknownSession {
						w.violation("%s: after the restore of the count %s, %s reads %q, %v", id, want, m.name, count, err)
					}
				}
			}
		}
	})
	return id
}

// P4: an owner that is cut off has a lease for a while, under which it would answer from the ended session.
func TestOperatorWaitsForTheLease(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		for _, act := range []string{"close", "restore"} {
			owner := s.followers()[0]
			session := s.openAt(act, owner, time.Hour)
			x := s.extract(s.c.within(patience), s.admin, act)
			s.bump(session)
			a, err := admin.Dial(
				t.Context(),
				admin.Config{
					Addrs:   []string{s.leader().mgmt()},
					PKI:     s.pki(),
					Network: s.host(adminIP),
					Clock:   clock{start: s.start, rate: 1},
				},
			)
			rig.Must(s.t, err)
			defer a.Close()
			s.isolate(owner)
			ctx := s.c.within(patience)
			if act == "close" {
				rig.Must(s.t, a.CloseSession(ctx, admin.SessionAct{ID: act}))
			} else {
				rig.Must(s.t, restoreAs(ctx, a, x, act, restore.Options{Overwrite: true}))
			}
			if v, err := session.Get(s.c.within(callTime), counterKey); err == nil {
				t.Errorf("after the %s, a client of the ended session reads %+v", act, v)
			}
			s.net.heal()
			s.healthy()
		}
	})
}

func TestRestoreRunsTasksOnlyOnRequest(t *testing.T) {
	var mu sync.Mutex
	var keys []string
	install := func(_ *world, mux *handlers.Mux) {
		pay := handlers.Task(mux, "pay", func(t *handlers.TaskCtx, _ string) (string, error) {
			mu.Lock()
			keys = append(keys, t.IdempotencyKey())
			mu.Unlock()
			err := t.Emit("paying")
			time.Sleep(10 * time.Second)
			return "", err
		}, func(tx *handlers.Tx, _ string, _ error) error {
			_, err := tx.Incr(counterKey, 10)
			return err
		})
		mux.Handle("order", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			return nil, errors.Join(pay.Start(tx, "card"), setAlarm(tx, "later", time.Hour))
		})
	}
	sceneWith(t, 1, lightLAN, install, func(s *stage) {
		ctx, session := s.c.within(time.Hour), s.openAt("order", s.leader(), time.Hour)
		_, err := session.Call(ctx, "order", nil)
		rig.Must(s.t, err)
		time.Sleep(2 * time.Second)
		x := s.extract(ctx, s.admin, "order")
		for runs, want := range []string{"1", "11"} { // the first attempt ends after the first restore, and must not reach it
			rig.Must(s.t, restoreAs(ctx, s.admin, x, "order", restore.Options{Overwrite: true, Timers: runs == 1}))
			time.Sleep(30 * time.Second)
			count, err := s.leader().running().Query(ctx, "order", "count", nil)
			contents := s.session("order").Contents
			mu.Lock()
			if string(count) != want || len(keys) != 1+runs || keys[runs] != keys[0] || len(contents.Alarms) != runs ||
				len(contents.Collections) != 2 {
				t.Errorf("count %s, %v; idempotency keys %v; %+v", count, err, keys, contents)
			}
			mu.Unlock()
		}
		if _, err := session.Call(ctx, "bump", nil); baton.CodeOf(err) != baton.CodeSessionClosed {
			t.Errorf("a client of the replaced session gets %v", err)
		}
	})
}

// The slots of the sessions change their cell in the middle of the restores.
func TestRestoreFollowsItsSlot(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		ctx, source := s.c.within(time.Hour), s.openAt("source", s.leader(), time.Hour)
		for range 3 {
			_, err := source.Call(ctx, "bump", make([]byte, 40<<10))
			rig.Must(s.t, err)
		}
		x := s.extract(ctx, s.admin, "source")
		_, err := s.admin.Disconnect(ctx, admin.DisconnectRequest{Session: "source", Identity: "eve"})
		rig.Must(s.t, err)
		ids := []string{s.openInSlot("low", 0).ID(), s.openInSlot("high", wire.Slots-1).ID()}
		s.startAll(s.planCell("b"))
		var restores sync.WaitGroup
		for _, id := range ids {
			restores.Go(func() {
				if err := restoreAs(ctx, s.admin, x, id, restore.Options{Overwrite: true, Rate: 2 << 10}); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Second)
		s.changeCells("balance", s.admin.BalanceCells)
		restores.Wait()
		if s.cellOf(ids[0]) == s.cellOf(ids[1]) {
			t.Error("no slot has moved")
		}
		revocations, err := s.admin.Revocations(ctx, admin.RevocationKey{})
		rig.Must(s.t, err)
		for _, id := range ids {
			var want, live, saved bytes.Buffer
			again := s.extract(ctx, s.admin, id)
			_, err := restore.ExportLive(ctx, &live, s.admin, id)
			rig.Must(s.t, errors.Join(err, exportFirst(&want, x), exportFirst(&saved, again)))
			lines := slices.DeleteFunc(
				strings.Split(want.String(), "\n"),
				func(line string) bool { return strings.Contains(line, `"kind":"timer"`) },
			)
			values, _, hasRevocation := strings.Cut(live.String(), `],"revocations":[{"identity":"eve"`) // it came after the backup
			if !json.Valid(live.Bytes()) || live.String() != saved.String() || !hasRevocation ||
				!slices.Equal(strings.Split(values+`],"consistent":true}`+"\n", "\n")[1:], lines[1:]) {
				t.Errorf("%s: exports of %d, %d and %d bytes differ", id, want.Len(), live.Len(), saved.Len())
			}
			if !slices.ContainsFunc(revocations, func(v admin.Revocation) bool { return v.Session == id && v.Identity == "eve" }) {
				t.Errorf("%s lacks the revocation of its source: %v", id, revocations)
			}
		}
	})
}
