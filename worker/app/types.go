package app

import (
	"encoding/json"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// ttlSeconds is a TTL that JSON gives in seconds, or as "never". It is 0 for null, and too short to be valid for any
// other value.
type ttlSeconds time.Duration

func (t *ttlSeconds) UnmarshalJSON(text []byte) error {
	var seconds float64
	switch {
	case string(text) == "null":
	case string(text) == `"never"`:
		*t = ttlSeconds(wire.TTLNever)
	case json.Unmarshal(text, &seconds) != nil:
		*t = ttlSeconds(time.Microsecond)
	default:
		*t = ttlSeconds(max(milliseconds(seconds*1000), time.Microsecond))
	}
	return nil
}

func (t ttlSeconds) microseconds() uint64 { return uint64(time.Duration(t).Microseconds()) }

// TypeOf implements handler.Application. A session's type is that of the node's own application if it has one, and otherwise that of the
// connected apps. If those differ during a deploy, the longest TTL counts, and the hook counts as in AppHooks.
func (r Router) TypeOf(session string) handler.SessionType {
	result := r.Application.TypeOf(session)
	typ, isTyped := typeOf(session)
	if result.IsKnown || !isTyped {
		return result
	}
	version, versionsDiffer := r.Pool.hooksVersion(session)
	for _, c := range r.Pool.connections() {
		t := c.typeServing(typ, session)
		if t == nil || c.leaving.Load() {
			continue
		}
		result.IsKnown, result.AuthorizesOpen = true, result.AuthorizesOpen || t.AuthorizeOpen
		result.TTL = max(result.TTL, time.Duration(t.TTL))
		if !versionsDiffer || t.StateVersion == version {
			result.OnCreate = result.OnCreate || t.OnCreate
		}
	}
	result.OfApp = result.IsKnown || r.isServedByApps(session)
	return result
}

// create runs an app's hook for a new session, and stores that app's state version in the same transaction.
func (p *Pool) create(tx *handler.Tx) error {
	r := &run{pool: p, tx: tx, view: tx.View(), req: &request{Kind: kindCreate, Name: hookNames[kindCreate]}}
	if _, err := r.execute(); err != nil || r.req.StateVersion == 0 {
		return err
	}
	return putVersion(tx, r.req.StateVersion)
}
