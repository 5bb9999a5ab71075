package restore

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"slices"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// RateDefault is the default of Options.Rate.
	RateDefault = 4 << 20
	// requestBytesMin is the least that a request counts against the rate, because each costs a commit.
	requestBytesMin = 4 << 10
	// attemptTimeout bounds one attempt of a request, and retryPause is the time until the next.
	attemptTimeout = 15 * time.Second
	retryPause     = 250 * time.Millisecond
	// beginningsMax bounds how often a session is sent, if the cluster keeps dropping its restore.
	beginningsMax = 3
)

// Options configures a Restorer.
type Options struct {
	Overwrite bool // replace sessions that exist
	DryRun    bool
	Timers    bool          // also restore alarms and tasks
	Rate      uint64        // bytes a second; 0: RateDefault
	Timeout   time.Duration // for which one request is retried
	// Tag begins the nonce of each restored session, so that ReadReplaced finds these restores in the log. It may be
	// empty.
	Tag []byte
}

// Outcome describes a session that was restored or, in a dry run, would be.
type Outcome struct {
	ID       string `json:"id"`
	From     string `json:"from"`             // its id in the backup
	Secret   string `json:"secret,omitempty"` // hexadecimal
	Replaced bool   `json:"replaced"`
	DryRun   bool   `json:"dry_run"`
	// These describe the session in the backup.
	Bytes  uint64 `json:"bytes"`
	Keys   int    `json:"keys"`
	Items  int    `json:"items"`
	Timers int    `json:"alarms_and_tasks"`
	// DroppedWaits has the waits of the tasks that are left out because Options.Timers is not set.
	DroppedWaits []Wait `json:"dropped_waits,omitempty"`
	// ReopenedWaits has them otherwise. An answer that such a wait has got after the backup is lost.
	ReopenedWaits []Wait `json:"reopened_waits,omitempty"`
	// UndoIndex is the last log index at which the replaced session existed, if the cluster has a continuous backup. UndoCell
	// names that log's cell, if the cluster has several.
	UndoIndex uint64 `json:"undo_index,omitempty"`
	UndoCell  string `json:"undo_cell,omitempty"`
}

// Wait names a wait or a sleep in which a task was at the time of the backup.
type Wait struct {
	Task string `json:"task"`
	Key  string `json:"key"` // of the task
	Name string `json:"name"`
}

// Restorer restores the sessions of an Extract. It is safe for concurrent use, and concurrent imports share requests.
type Restorer struct {
	from    *Extract
	to      *admin.Client
	options Options
	pace    *rate.Limiter
	batch   *batcher
}

// NewRestorer returns a Restorer for a cluster, which need not be the backup's.
func NewRestorer(from *Extract, to *admin.Client, o Options) *Restorer {
	return &Restorer{from, to, o, rate.NewLimiter(rate.Limit(cmp.Or(o.Rate, RateDefault)), pageBytes), newBatcher(to)}
}

// Restore restores s under an id, with a new secret. After an error the cluster is unchanged, unless the error says that
// the outcome is unknown. See admin.Client.BeginRestore for the errors.
func (r *Restorer) Restore(ctx context.Context, s *Session, id string) (Outcome, error) {
	out := Outcome{ID: id, From: s.ID, DryRun: r.options.DryRun, Bytes: s.Bytes, Keys: s.Keys, Items: s.Items, Timers: s.Timers}
	if s.Timers > 0 {
		waits, err := r.from.listWaits(s)
		if err != nil {
			return out, err
		}
		if r.options.Timers {
			out.ReopenedWaits = waits
		} else {
			out.DroppedWaits = waits
		}
	}
	secret, req := make([]byte, wire.SecretBytes), s.RestoreRequest
	req.ID, req.Nonce, req.Overwrite, req.DryRun = id, make([]byte, wire.IDBytes), r.options.Overwrite, r.options.DryRun
	rand.Read(secret)
	rand.Read(req.Nonce)
	req.Nonce = slices.Concat(r.options.Tag, req.Nonce)
	req.SecretHash = admin.HashSecret(secret)
	for beginnings := 1; ; beginnings++ {
		var ref admin.RestoreRef
		err := r.send(ctx, 0, func(ctx context.Context) (err error) {
			ref, err = r.stepperOf(s).BeginRestore(ctx, req)
			return err
		})
		out.Replaced = ref.Replaces
		if err != nil || req.DryRun {
			return out, err
		}
		if err = r.complete(ctx, s, ref); err == nil {
			out.Secret = hex.EncodeToString(secret)
			if ref.Replaces && ref.Index != 0 && s.Line == 0 {
				out.UndoIndex, out.UndoCell = r.findEnd(ctx, ref)-1, ref.Cell
			}
		}
		if wire.CodeOf(err) != wire.Code_CHANGE_MISMATCH || beginnings == beginningsMax {
			return out, err
		}
	}
}

// findEnd returns the log index at which a restore has ended, from its audit record. Without that record it returns the
// index of the beginning.
func (r *Restorer) findEnd(ctx context.Context, ref admin.RestoreRef) uint64 {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	explained, _ := r.to.Explain(ctx, ref.ID)
	for _, act := range explained.Acts {
		if act.Act == "restore" && act.Index > ref.Index {
			return act.Index
		}
	}
	return ref.Index
}

// complete sends the pages of a restore and ends it, or else aborts it.
func (r *Restorer) complete(ctx context.Context, s *Session, ref admin.RestoreRef) (err error) {
	end := admin.RestoreEnd{RestoreRef: ref, Imported: s.Line != 0}
	if err = r.sendPages(ctx, s, &end); err == nil {
		end.Revocations, err = r.findRevocations(ctx, s, ref.ID)
	}
	if err != nil {
		_, _ = r.abort(ctx, ref) // otherwise it expires
		return err
	}
	if err = r.send(ctx, len(slices.Concat(end.LastPages...)), func(ctx context.Context) error {
		_, err := r.stepperOf(s).EndRestore(ctx, end)
		return err
	}); err == nil {
		return nil
	}
	// Another copy of that request may have succeeded, or be on its way. The abort decides.
	switch restored, abortErr := r.abort(ctx, ref); {
	case abortErr != nil:
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"it is unknown whether session %q was restored (%v): check with `baton session show`, "+
				"and get a secret with `baton session replace-secret`",
			ref.ID,
			err,
		)
	case restored:
		return nil
	}
	return err
}

func (r *Restorer) abort(ctx context.Context, ref admin.RestoreRef) (restored bool, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), attemptTimeout)
	defer cancel()
	err = r.send(ctx, 0, func(ctx context.Context) (err error) {
		restored, err = r.to.EndRestore(ctx, admin.RestoreEnd{RestoreRef: ref, Abort: true})
		return err
	})
	return restored, err
}

// sendPages stages the pages of a session, except for the last ones, which it leaves in end.
func (r *Restorer) sendPages(ctx context.Context, s *Session, end *admin.RestoreEnd) error {
	return r.from.eachPage(s, func(page *wire.RestorePage) error {
		r.convertTimers(page, s.saved)
		content, err := proto.Marshal(page)
		if err != nil || len(content) == 0 {
			return err
		}
		end.LastPages = append(end.LastPages, content)
		for err == nil && !end.FitsLastPages() {
			req := admin.RestorePage{RestoreRef: end.RestoreRef, Page: end.Pages, Content: end.LastPages[0]}
			end.Pages++
			end.LastPages = end.LastPages[1:]
			err = r.send(ctx, len(req.Content), func(ctx context.Context) error { return r.to.StageRestore(ctx, req) })
		}
		return err
	})
}

// convertTimers removes the timers that are not restored, with the outputs and journals of their tasks and the lists of
// their streams. The others keep their time of day and their cause, from which idempotency keys derive.
func (r *Restorer) convertTimers(page *wire.RestorePage, saved *savedTime) {
	if !r.options.Timers && wire.IsInternalList(page.GetCollection().GetName()) {
		page.Collection = nil
	}
	page.Timers = slices.DeleteFunc(page.Timers, func(t *wire.TimerChange) bool { return !r.options.Timers || !t.GetId().IsWork() })
	for _, t := range page.Timers {
		convertTimer(t, saved, time.Now())
	}
}

// convertTimer replaces the times of the backup's log with a delay. A recurring alarm whose time has passed goes on with its
// next occurrence, because a run at once would shift all later ones. A wait has the time that it had left: its answer
// may have come after the backup, and a timeout at once would let the workflow act as if none had.
func convertTimer(t *wire.TimerChange, saved *savedTime, now time.Time) {
	scheduledUS := cmp.Or(t.State.GetScheduledUs(), t.DueUs)
	if t.State.GetEveryUs() != 0 && saved.until(scheduledUS, now) == 0 {
		t.State, t.DueUs = t.State.NextOccurrence(scheduledUS, saved.logTimeAt(now))
	}
	t.AfterUs = min(saved.until(t.DueUs, now), uint64(wire.AlarmDelayMax.Microseconds()))
	if t.State.GetWaiting() != "" {
		t.AfterUs = timeLeftOfWait(t, saved)
	}
	t.DueUs = 0
	if t.State != nil {
		t.State.ScheduledUs = 0
		t.State.SpansRestore = false
	}
}

// send waits until the rate allows a request of size bytes, and then repeats the request while the cluster is unavailable.
func (r *Restorer) send(ctx context.Context, size int, request func(context.Context) error) error {
	for left := max(size, requestBytesMin); left > 0; left -= pageBytes {
		if err := r.pace.WaitN(ctx, min(left, pageBytes)); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, r.options.Timeout)
	defer cancel()
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := request(attempt)
		again := err != nil && (attempt.Err() != nil || isTransient(wire.CodeOf(err)))
		cancel()
		if !again || env.Sleep(ctx, env.OSClock{}, retryPause) != nil {
			return err
		}
	}
}

// isTransient reports whether a refusal is likely to pass without an operator.
func isTransient(code wire.Code) bool {
	return code.Retryable() && code != wire.Code_BUDGET_EXCEEDED && code != wire.Code_TOO_MANY
}
