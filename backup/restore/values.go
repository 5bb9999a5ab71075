package restore

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// sortBytes is the size up to which the values of a session may come in any order.
const sortBytes = 8 << 20

var errValueTooLarge = fmt.Errorf("a value has at most %d bytes", wire.ValueBytesMax)

// value is an element of "data" in an imported line.
type value struct {
	datum
	JSON   json.RawMessage `json:"json"`
	Text   *string         `json:"text"`
	Base64 []byte          `json:"base64"`

	// These are set by prepare.
	content []byte
	number  uint64 // in a list
}

// prepare decodes the value's content, and checks what does not depend on other values.
func (v *value) prepare() error {
	switch {
	case v.Text != nil && v.JSON == nil && v.Base64 == nil:
		v.content, v.Text = []byte(*v.Text), nil
	case v.Text == nil && (v.JSON == nil) != (v.Base64 == nil):
		v.content = slices.Concat(v.JSON, v.Base64)
	default:
		return errors.New(`it needs exactly one of "json", "text" and "base64"`)
	}
	inList := v.Kind == admin.KindList || v.Kind == kindEmptyList
	inCollection := inList || v.Kind == admin.KindMap
	if inList {
		v.number, _ = strconv.ParseUint(v.Key, 10, 64)
	}
	needsJSON := strings.HasPrefix(v.Key, wire.AppPrefix) && (v.Kind == kindKey || v.Kind == kindTimer && len(v.content) > 0)
	switch {
	case !inCollection && !slices.Contains([]string{kindKey, kindTimer, kindListing}, v.Kind):
		return errors.New(`"kind" must be key, list, map, timer or listing`)
	case inCollection && !wire.IsCollectionName(v.Collection), !inCollection && v.Collection != "":
		return errors.New(`lists and maps, and only they, need a "collection" of 1 to 64 letters, digits and "_.-:"`)
	case inList && (v.number == 0 || v.number > wire.ListNumberMax):
		return errors.New("the key of a list's item is its number, from 1")
	case (v.Key == "") != (v.Kind == kindListing):
		return errors.New(`each value but a listing needs a "key"`)
	case len(v.content) > wire.ValueBytesMax && !wire.IsInternalList(v.Collection):
		return errValueTooLarge
	case needsJSON && !json.Valid(v.content):
		return errors.New(`an app reads only JSON: use "json"`)
	}
	return nil
}

// suitsApp reports whether an app would find the value, and could read it.
func (v *value) suitsApp() bool {
	if v.Collection == "" {
		return v.Kind == kindListing || strings.HasPrefix(v.Key, wire.ReservedPrefix)
	}
	return strings.HasPrefix(v.Collection, wire.AppCollectionPrefix) && (v.JSON != nil || v.Base64 != nil || v.Kind == kindEmptyList)
}

// compare orders values as the pages of a restore need them.
func (v *value) compare(other *value) int {
	return cmp.Or(
		cmp.Compare(v.Collection, other.Collection), cmp.Compare(v.Kind, other.Kind),
		cmp.Compare(v.number, other.number), cmp.Compare(v.Key, other.Key), cmp.Compare(v.Name, other.Name),
	)
}

func (v *value) explain(err error) error {
	return fmt.Errorf("%.80s %.80q: %w", strings.TrimSpace(v.Kind+" "+v.Collection), v.Key, err)
}

// sorter passes the values of one session to a collector, in order.
type sorter struct {
	into  *collector
	input *Input

	pending []*value
	charge  int   // of pending
	last    value // that was passed on
}

func (s *sorter) add(v *value) error {
	if err := v.prepare(); err != nil {
		return v.explain(err)
	}
	if wire.IsInternalList(v.Collection) && !wire.IsJournal(v.Collection) { // the output of a task or a stream
		return nil
	}
	s.pending = append(s.pending, v)
	if s.charge += state.EntryBytes(v.Key, v.content); s.charge < sortBytes {
		return nil
	}
	return s.flush()
}

func (s *sorter) flush() error {
	slices.SortFunc(s.pending, (*value).compare)
	for _, v := range s.pending {
		if err := cmp.Or(s.checkOrder(v), s.collect(v)); err != nil {
			return v.explain(err)
		}
		s.last = *v
	}
	s.pending, s.charge = nil, 0
	return nil
}

func (s *sorter) checkOrder(v *value) error {
	switch order := v.compare(&s.last); {
	case order == 0:
		return errors.New("it occurs twice")
	case order < 0:
		return fmt.Errorf("a session of over %d MiB must have its items last, sorted bytewise by collection and key", sortBytes>>20)
	case v.Collection == "" || v.Collection != s.last.Collection:
	case v.Kind != s.last.Kind:
		return errors.New("its collection has values of another kind")
	case v.number != 0 && v.number != s.last.number+1:
		return errors.New("the numbers in a list must be consecutive")
	}
	return nil
}

func (s *sorter) collect(v *value) error {
	c, size := s.into, uint64(state.EntryBytes(v.Key, v.content))
	c.current.Bytes += size
	if v.Collection != "" {
		c.current.ItemBytes += size
	}
	if s.last.Collection != "" && v.Collection != s.last.Collection {
		c.flush()
	}
	switch v.Kind {
	case kindKey:
		c.Key(v.Key, v.content)
	case admin.KindMap:
		c.addItem(v.Collection, false, v.Key, v.content)
	case admin.KindList:
		c.addItem(v.Collection, true, wire.ListKey(v.number), v.content)
	case kindEmptyList:
		c.reserve(0)
		c.page.Collection = &wire.CollectionChange{Name: v.Collection, List: true, Last: v.number}
	case kindTimer:
		return s.collectTimer(v)
	case kindListing:
		var l wire.ListingJSON
		err := decodeStrictly(v.content, &l)
		slices.Sort(l.Tags)
		c.Listing(&wire.Listing{Tags: slices.Compact(l.Tags), Order: l.Order, Summary: l.Summary})
		return cmp.Or(err, c.page.Listing.Check())
	}
	return nil
}

// collectTimer adds an alarm or a task. A task may have had effects since its export, and an alarm without a time must
// not run early, so both become failed work, which waits for an operator.
func (s *sorter) collectTimer(v *value) error {
	id, now := wire.ParseTimerLabel(v.Key, v.Name), time.Now()
	state := &wire.TimerState{Cause: cmp.Or(v.Cause, max(rand.Uint64(), 1)), EveryUs: microseconds(v.EveryS)}
	t := &wire.Timer{Id: id, Payload: v.content, State: state, DueUs: uint64(max(v.Due.UnixMicro(), 1))}
	switch {
	case id == nil:
		return errors.New("its key names no alarm or task")
	case id.IsStream() || !id.IsWork():
		s.input.LeftOut++
		return nil
	case id.IsTask() && !v.Due.IsZero(), v.Due.Sub(now) > wire.AlarmDelayMax:
		return errors.New(`only an alarm has a "due", which is at most ten years away`)
	case v.EveryS != 0 && (v.Due.IsZero() || v.EveryS < wire.AlarmPeriodMin.Seconds() || v.EveryS > wire.AlarmDelayMax.Seconds()):
		return fmt.Errorf(`"every_s" needs a "due", and is %v to ten years`, wire.AlarmPeriodMin)
	case v.Due.IsZero():
		reason := &wire.Reply{Code: wire.Code_BAD_REQUEST, Message: "it was imported without a time"}
		if id.IsTask() {
			reason = &wire.Reply{Code: wire.Code_TASK_HELD, Message: "it was imported"}
		}
		state.Kept = &wire.FailedWork{Cause: state.Cause, Error: reason, WallUs: now.UnixMicro(), NeedsRetry: id.IsTask()}
		t.DueUs = math.MaxInt64
		s.input.FailedWork++
	}
	s.into.Timer(t)
	return nil
}
