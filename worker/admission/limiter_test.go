package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// withUser runs a test in virtual time, with a user who has the default rate of 2 MiB a second.
func withUser(t *testing.T, test func(t *testing.T, g *CallerGate, c *Caller)) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate()
		g.cfg.UserRate = 2 << 20
		test(t, g, g.Admit(Credentials{Port: HTTP, Grant: &wire.Grant{Identity: "ada"}}))
	})
}

// timeOf returns the virtual time that n steps take.
func timeOf(t *testing.T, n int, step func() error) time.Duration {
	began := time.Now()
	for range n {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	return time.Since(began).Round(time.Millisecond)
}

func TestBurstIsShort(t *testing.T) {
	withUser(t, func(t *testing.T, _ *CallerGate, c *Caller) {
		time.Sleep(time.Hour)
		calls := 0
		for timeOf(t, 1, func() error { return c.Await(t.Context(), WorkCall) }) == 0 {
			calls++
		}
		if calls < 100 || calls > 150 {
			t.Errorf("an idle user makes %d calls at once", calls)
		}
	})
}

func TestOrdinaryUseIsNotDelayed(t *testing.T) {
	withUser(t, func(t *testing.T, _ *CallerGate, c *Caller) {
		loadMessage := func() error {
			defer c.Charge(WorkOfReading(32 << 10))
			return c.Await(t.Context(), WorkQuery)
		}
		if took := timeOf(t, 20, loadMessage); took != 0 {
			t.Errorf("twenty messages of 32 KiB wait for %v", took)
		}
		time.Sleep(time.Second)
		const piece = 512 << 10
		upload := func() error {
			defer c.Charge(WorkOfWriting(100)) // the piece's key and a counter
			return c.Await(t.Context(), WorkCall+piece)
		}
		if took := timeOf(t, 1, upload); took != 0 {
			t.Errorf("the first piece of a file waits for %v", took)
		}
		if took := timeOf(t, 16, upload); took > 4*time.Second {
			t.Errorf("8 MiB take %v", took)
		}
	})
}

func TestLaterChargesCountInFull(t *testing.T) {
	withUser(t, func(t *testing.T, g *CallerGate, c *Caller) {
		g.Charge(user("ada"), 4<<20)
		g.Charge(user("unknown"), 4<<20)
		if took := timeOf(t, 1, func() error { return c.Await(t.Context(), WorkCall) }); took != 1875*time.Millisecond {
			t.Errorf("the call after a write of 4 MiB waits for %v", took)
		}
	})
}

// P9: queries that were admitted together get their large replies one by one.
func TestLargeRepliesArePaced(t *testing.T) {
	withUser(t, func(t *testing.T, _ *CallerGate, c *Caller) {
		if took := timeOf(t, 8, func() error { return c.AwaitReply(t.Context(), workOfQueryMax) }); took < 700*time.Millisecond {
			t.Errorf("eight replies of 1 MiB take %v", took)
		}
	})
}

func TestRequestThatGivesUpCostsNothing(t *testing.T) {
	withUser(t, func(t *testing.T, _ *CallerGate, c *Caller) {
		c.Charge(2 << 20)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := c.Await(ctx, 2<<20); wire.CodeOf(err) != wire.Code_TOO_MANY {
			t.Fatal(err)
		}
		if took := timeOf(t, 1, func() error { return c.Await(t.Context(), WorkCall) }); took > time.Second {
			t.Errorf("the next call waits for %v", took)
		}
	})
}

// P12: a burst of slow calls does not lock its user out. P9: nor does it cancel the debt for what the user has written.
func TestAppTimeCausesABoundedDelay(t *testing.T) {
	for written, want := range map[int]time.Duration{0: 4875 * time.Millisecond, 20 << 20: 9875 * time.Millisecond} {
		withUser(t, func(t *testing.T, g *CallerGate, c *Caller) {
			g.Charge(user("ada"), written)
			for range 1300 {
				g.ChargeCapped(user("ada"), WorkOfAppTime(10*time.Millisecond))
			}
			if took := timeOf(t, 1, func() error { return c.Await(t.Context(), WorkQuery) }); took != want {
				t.Errorf("after %d written bytes, a query waits for %v, want %v", written, took, want)
			}
		})
	}
}

func TestOnlyAlarmsDelayAlarms(t *testing.T) {
	g := NewCallerGate(Config{UserRate: 1, Clock: env.OSClock{}, Wall: time.Now})
	g.Admit(Credentials{Port: WebSocket, Grant: &wire.Grant{Identity: "eve"}}).Charge(2 * burstWorkMin)
	if pause := g.PaceAlarm(user("eve"), 2*burstWorkMin); pause != 0 {
		t.Errorf("calls delay an alarm by %v", pause)
	}
	if g.PaceAlarm(user("eve"), WorkCall) == 0 || g.PaceAlarm(user("ada"), WorkCall) != 0 {
		t.Error("alarms beyond the rate must delay those of their user, and no others")
	}
}
