package app

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

func TestAccessEndsWithLaterMeasures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool(t)
		session := new(handlertest.Session)
		r := handlertest.Request()
		r.Fence.Session = "chat:1"
		view := handler.NewView(nil, session, 1, r)
		read := func(since *accessMark) (page accessPage) {
			selection, err := json.Marshal(map[string]any{"state": true, "access": accessQuery{User: "ada", Since: since}})
			rig.Must(t, err)
			data, err := p.readAccess(&view, &message{Select: selection})
			rig.Must(t, err)
			rig.Must(t, json.Unmarshal(data, &page))
			return page
		}
		expel := func(user string) func() {
			return func() { session.Expelled = session.Expelled.After([]string{user}) }
		}
		revoke := func(id, user string, issuedUS int64) func() {
			return func() {
				p.log.Commit(
					&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Session: id, Identity: user, IssuedUs: issuedUS}}},
				)
			}
		}
		for _, tt := range []struct {
			name    string
			measure func()
			ended   bool
		}{
			{"she is expelled", expel("ada"), true},
			{"another is expelled", expel("bob"), false},
			{"she is revoked", revoke("", "ada", 1), true},
			{"another is revoked", revoke("", "bob", 2), false},
			{"she is revoked for another session", revoke("chat:2", "ada", 3), false},
			{"she is revoked for this session", revoke("chat:1", "ada", 4), true},
			{"she is revoked again", revoke("", "ada", 5), true},
		} {
			mark := read(nil).Access
			tt.measure()
			if got := read(&mark).Ended; got != tt.ended {
				t.Errorf("%s: ended = %v, want %v", tt.name, got, tt.ended)
			}
		}
	})
}
