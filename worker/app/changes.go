package app

import (
	"cmp"
	"encoding/json"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// keysMax is the greatest number of keys that a session's state can hold, given the fixed cost of each key.
	keysMax = wire.StateBytesMax / wire.EntryOverheadBytes
	// alarmChangesMax bounds the changes of alarms in one result of an app, and likewise the changes of tasks. It is
	// high enough for a handler to cancel every alarm of a session and to set as many new alarms.
	alarmChangesMax = 2 * wire.AlarmsMax
)

// changes applies the result of an app to a transaction. Its methods fail with BAD_REQUEST if the result
// is invalid, and otherwise as the transaction does. The worker drops the transaction after any error.
type changes struct {
	tx       *handler.Tx
	clock    env.Clock
	typ      string
	handlers *sessionType
	token    *wire.APIToken // the API token with which the app has connected
}

func (c changes) apply(m *message) error {
	err := cmp.Or(
		c.applyState(m.Delete, m.Put),
		applyEdits(c.tx, m.Edits),
		ifAny(m.Pushes, c.applyPushes),
		ifAny(m.Alarms, c.applyAlarms),
		ifAny(
			m.Tasks,
			c.applyTasks,
		),
		ifAny(m.Messages, c.applyMessages),
		ifAny(m.Streams, c.applyStreamOps),
		ifAny(m.Signals, c.applySignals),
		c.applyListingAndExpulsions(m.Listing, m.Expel),
	)
	if m.Advance {
		c.tx.AdvanceLabel()
	}
	if err == nil && m.ShortenTTL {
		err = c.tx.ShortenTTL()
	}
	if err == nil && m.Close {
		return c.tx.Close()
	}
	return err
}

// ifAny calls apply with an encoded list of effects, unless the list is empty. Most results of apps lack most lists,
// and decoding even an empty list would cost an allocation.
func ifAny(list []byte, apply func(list []byte) error) error {
	if len(list) == 0 {
		return nil
	}
	return apply(list)
}

// applyState deletes the keys in the JSON array deleteList, and stores the members of the JSON object putObject. It
// deletes first, so that the new values may use the bytes that the deleted keys free.
func (c changes) applyState(deleteList, putObject []byte) error {
	var deletes []string
	var puts map[string]json.RawMessage
	if err := cmp.Or(decodeBounded(deleteList, keysMax, &deletes), decodeBounded(putObject, keysMax, &puts)); err != nil {
		return err
	}
	for _, key := range deletes {
		if _, both := puts[key]; both {
			return wire.Errorf(wire.Code_BAD_REQUEST, "the key %q is both put and deleted", key)
		}
		c.tx.Delete(wire.AppPrefix + key)
	}
	// Remove all old values before any new value is stored. Otherwise the order of the map would decide whether the new
	// values fit the limit of the state's size.
	for key := range puts {
		c.tx.Delete(wire.AppPrefix + key)
	}
	for key, value := range puts {
		if err := c.tx.Put(wire.AppPrefix+key, orNull(value)); err != nil {
			return err
		}
	}
	return nil
}

func (c changes) applyPushes(list []byte) error {
	var pushes []struct {
		Topic string          `json:"topic"`
		Value json.RawMessage `json:"value"`
		To    *string         `json:"to"`
	}
	if err := decodeEffects(list, wire.OutboxMax, handler.ErrTooManyPushes, &pushes); err != nil {
		return err
	}
	for _, p := range pushes {
		if !topic.IsName(p.Topic) {
			return errBadName("topic", p.Topic)
		}
		var err error
		payload := topic.Encode(p.Topic, orNull(p.Value))
		if p.To == nil {
			err = c.tx.Push(payload)
		} else {
			err = c.tx.PushTo(*p.To, payload)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var errTooManyAlarmChanges = wire.Errorf(
	wire.Code_TOO_MANY,
	"a handler sets and cancels at most %d alarms, and as many tasks; a session has at most %d of both together",
	alarmChangesMax,
	wire.AlarmsMax,
)

// decodeEffects decodes a JSON list of a handler's effects, such as its pushes, into v. If the list has more than limit
// entries, decodeEffects returns the error tooMany, which tells the handler's author of the limit. Invalid JSON fails
// with BAD_REQUEST.
func decodeEffects(list []byte, limit int, tooMany error, v any) error {
	if _, n := wire.MeasureJSON(list); n > limit {
		return tooMany
	}
	return decodeBounded(list, limit, v)
}

func (c changes) applyAlarms(list []byte) error {
	var alarms []struct {
		Name    string          `json:"name"`
		Key     string          `json:"key"`
		AtMS    *float64        `json:"at_ms"`
		AfterMS float64         `json:"after_ms"`
		EveryMS float64         `json:"every_ms"`
		Input   json.RawMessage `json:"input"`
		Cancel  bool            `json:"cancel"`
	}
	if err := decodeEffects(list, alarmChangesMax, errTooManyAlarmChanges, &alarms); err != nil {
		return err
	}
	for _, a := range alarms {
		if a.AtMS != nil {
			a.AfterMS = *a.AtMS - float64(c.clock.Wall().UnixMilli())
		}
		switch _, known := c.handlers.Alarms[a.Name]; {
		case a.Cancel && topic.IsName(a.Name): // the app need not have the handler: an earlier version may have set the alarm
			c.tx.CancelAppAlarm(a.Name, a.Key)
		case !known:
			return wire.Errorf(wire.Code_BAD_REQUEST, "the app has no handler for the alarm %q", a.Name)
		default:
			if err := c.tx.SetAppAlarm(a.Name, a.Key, milliseconds(a.AfterMS), milliseconds(a.EveryMS), a.Input); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c changes) applyTasks(list []byte) error {
	var tasks []struct {
		Name   string          `json:"name"`
		Key    string          `json:"key"`
		Input  json.RawMessage `json:"input"`
		Cancel bool            `json:"cancel"`
		// Resolve names its task itself.
		Resolve *struct {
			Task  string          `json:"task"`
			Wait  string          `json:"wait"`
			Value json.RawMessage `json:"value"`
			Early bool            `json:"early"`
		} `json:"resolve"`
	}
	if err := decodeEffects(list, alarmChangesMax, errTooManyAlarmChanges, &tasks); err != nil {
		return err
	}
	for _, t := range tasks {
		switch _, known := c.handlers.Tasks[t.Name]; {
		case t.Resolve != nil:
			if err := c.tx.Resolve(c.typ+":"+t.Resolve.Task, t.Key, t.Resolve.Wait, orNull(t.Resolve.Value), t.Resolve.Early); err != nil {
				return err
			}
		case t.Cancel:
			c.tx.CancelTask(c.typ+":"+t.Name, t.Key)
		case !known:
			return wire.Errorf(wire.Code_BAD_REQUEST, "the app has no task %q", t.Name)
		default:
			if err := c.tx.StartTask(c.typ+":"+t.Name, t.Key, t.Input); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c changes) applySignals(list []byte) error {
	signals, err := parseSignals(list)
	for _, s := range signals {
		err = cmp.Or(err, c.tx.SendSignal(s.To, s.Name, s.Payload))
	}
	return err
}
