package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestGuestLeavesTimersForOthers(t *testing.T) {
	h := newRoom(t)
	setAlarms := func(user string, count int) *wire.Command {
		return causedBy(user, h.hookCmd(func(w *wire.Write) {
			for i := range count {
				id := &wire.TimerID{Name: fmt.Sprint(user, i)}
				w.Timers = append(w.Timers, &wire.TimerChange{Id: id, AfterUs: 1e9, User: wire.UserKey(user).Encode()})
			}
		}))
	}
	h.refuse(wire.Code_TOO_MANY, setAlarms("eve", 193))
	h.ok(setAlarms("eve", 192))
	h.ok(setAlarms("bob", 2))
	h.refuse(wire.Code_TOO_MANY, setAlarms("bob", 3))
	h.ok(setAlarms("ada", 62))
	h.refuse(wire.Code_TOO_MANY, setAlarms("cy", 1))
	h.ok(setAlarms("eve", 192)) // replaces them
}
