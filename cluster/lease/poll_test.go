package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

var three = []string{"a", "b", "c"}

// boundServer returns a new server that may promise up to bound.
func boundServer(bound time.Duration) *Server {
	s := NewServer(0, nil, 0)
	s.SetBound(bound, true)
	return s
}

// play runs a poll against three servers until it reaches agreement or limit has
// passed. Every T/4 the worker renews with the first renewing servers. The first server
// is the leader; the others respond after rtt. It returns the time of agreement and the
// number of withdrawals.
func play(
	t *testing.T,
	renewing int,
	k func(now time.Duration) Conditions,
	rtt, limit time.Duration,
) (agreed time.Duration, withdrawn int) {
	servers := map[string]*Server{}
	facts := Facts{Current: true, CaughtUp: true}
	const T = TDefault
	for i, id := range three {
		servers[id] = boundServer(TMax)
		if i >= renewing {
			if code := servers[id].GrantRenewal(0, Renewal{Incarnation: 1, T: T}, facts); code != wire.Code_OK {
				t.Fatal(code)
			}
		}
	}
	p := NewPoll(T/2, 1, 0, three)
	due := map[time.Duration][]func(){}
	for now := time.Duration(0); now < limit; now += time.Millisecond {
		if now%(T/RenewalsPerLease) == 0 {
			for _, id := range three[:renewing] {
				servers[id].GrantRenewal(now, Renewal{Incarnation: 1, T: T}, facts)
			}
		}
		if now < T/2 {
			continue
		}
		for _, fn := range due[now] {
			fn()
		}
		delete(due, now)
		asks, _ := p.Step(now, k(now))
		for _, a := range asks {
			there, back := now+rtt/2, now+rtt
			if a.Server == three[0] {
				there, back = now+time.Millisecond, now+time.Millisecond
			}
			due[there] = append(due[there], func() {
				got := servers[a.Server].PromiseTo(there, 1)
				if a.Withdraw {
					got = servers[a.Server].WithdrawIfExpired(there, 1)
				}
				if back == there {
					p.ReceivePromise(back, a, got)
				} else {
					due[back] = append(due[back], func() { p.ReceivePromise(back, a, got) })
				}
			})
		}
		if p.State() == PollAgreed && agreed == 0 {
			agreed = now
		}
	}
	for _, s := range servers {
		withdrawn += len(s.Withdrawals())
	}
	return agreed, withdrawn
}

// A poll never requests a withdrawal while the worker renews with a majority. For a
// silent worker it reaches agreement when the promises expire, one T later without a
// second signal, and never before L4 allows. It needs only a few round trips, however
// slow they are.
func TestPoll(t *testing.T) {
	const T = TDefault
	for name, c := range map[string]struct {
		renewing int
		keys     Conditions
		agreed   time.Duration // 0: never
	}{
		"renews with all":     {3, Conditions{Dead: true, T: T, MayFence: true}, 0},
		"renews with two":     {2, Conditions{Dead: true, T: T, MayFence: true}, 0},
		"renews with one":     {1, Conditions{Dead: true, T: T, MayFence: true}, T},
		"silent":              {0, Conditions{Dead: true, T: T, MayFence: true}, T},
		"silent, no key":      {0, Conditions{T: T, MayFence: true}, T + StretchForDrift(T)},
		"silent, voters move": {0, Conditions{Dead: true, T: T}, 0},
	} {
		for _, rtt := range []time.Duration{2, 40, 50, 60, 100, 150, 300} {
			rtt *= time.Millisecond
			t.Run(fmt.Sprint(name, ", ", rtt), func(t *testing.T) {
				agreed, withdrawn := play(t, c.renewing, func(time.Duration) Conditions { return c.keys }, rtt, 6*T)
				if c.agreed == 0 && (agreed != 0 || withdrawn != 0) {
					t.Fatalf("agreed after %v, %d withdrew", agreed, withdrawn)
				}
				if c.agreed != 0 && (agreed < c.agreed || agreed > c.agreed+10*time.Millisecond+5*rtt) {
					t.Fatalf("agreed after %v, want %v", agreed, c.agreed)
				}
			})
		}
	}
}

// With a short T, the round trip to the servers may exceed T/2.
func TestPollWithAShortT(t *testing.T) {
	p := NewPoll(0, 1, 0, three)
	k := Conditions{Dead: true, T: TMin, MayFence: true}
	late := map[time.Duration][]Request{}
	for now := time.Duration(0); now < 20*time.Second; now += time.Millisecond {
		for _, a := range late[now] {
			p.ReceivePromise(now, a, Promise{Withdrawn: a.Withdraw})
		}
		asks, _ := p.Step(now, k)
		late[now+300*time.Millisecond] = asks
		if p.State() == PollAgreed {
			return
		}
	}
	t.Fatalf("state %d", p.State())
}

// A promise made before the poll began does not show that the worker is alive, even if
// the response was delayed.
func TestPollAllowsForTheWay(t *testing.T) {
	k := Conditions{T: TDefault, MayFence: true}
	p := NewPoll(0, 1, 0, three)
	asks, _ := p.Step(0, k)
	for _, a := range asks[:2] {
		p.ReceivePromise(40*time.Millisecond, a, Promise{Left: TDefault - 20*time.Millisecond})
	}
	if s := p.State(); s != PollRuns {
		t.Fatalf("state %d", s)
	}
}

// A withdrawal of a former leader's poll counts in the next.
func TestPollFindsWithdrawals(t *testing.T) {
	p := NewPoll(0, 1, 0, three)
	asks, _ := p.Step(0, Conditions{T: TDefault})
	p.ReceivePromise(0, asks[0], Promise{Withdrawn: true})
	p.ReceivePromise(0, asks[2], Promise{Withdrawn: true})
	if p.State() != PollAgreed {
		t.Fatal(p.State())
	}
}

// A server that stops responding (its disk hangs while writing the withdrawal) does not
// delay the poll. The other two withdrawals make a majority, in whichever rounds they
// arrive.
func TestPollWithAServerThatFallsSilent(t *testing.T) {
	servers := map[string]*Server{}
	for _, id := range three {
		servers[id] = boundServer(TMax)
	}
	p := NewPoll(0, 1, 0, three)
	for now := time.Duration(0); now < TDefault; now += time.Millisecond {
		asks, _ := p.Step(now, Conditions{Dead: true, T: TDefault, MayFence: true})
		for _, a := range asks {
			switch {
			case a.Server == "b" && (a.Withdraw || a.round > 1):
			case a.Server == "c" && a.round == 1: // comes late
			case a.Withdraw:
				p.ReceivePromise(now, a, servers[a.Server].WithdrawIfExpired(now, 1))
			default:
				p.ReceivePromise(now, a, servers[a.Server].PromiseTo(now, 1))
			}
		}
		if p.State() == PollAgreed {
			return
		}
	}
	t.Fatal("two of three servers would withdraw, and the poll does not agree")
}

// If a worker renews with a majority again before a majority has withdrawn, the poll
// reports it alive instead of running forever.
func TestPollOfAWorkerThatComesBack(t *testing.T) {
	for _, withdrawn := range []int{0, 1} {
		t.Run(fmt.Sprintf("%d withdrew", withdrawn), func(t *testing.T) { testPollOfAWorkerThatComesBack(t, withdrawn) })
	}
}

func testPollOfAWorkerThatComesBack(t *testing.T, withdrawn int) {
	facts := Facts{Current: true, CaughtUp: true}
	servers := map[string]*Server{}
	for _, id := range three {
		servers[id] = boundServer(TMax)
	}
	k := Conditions{Dead: true, T: TDefault, MayFence: true}
	p := NewPoll(0, 1, 0, three)
	awake := false
	for now := time.Duration(0); now < 3*TDefault; now += time.Millisecond {
		asks, _ := p.Step(now, k)
		for _, a := range asks {
			awake = awake || a.Withdraw && a.Server == three[withdrawn]
			if awake {
				servers[a.Server].GrantRenewal(now, Renewal{Incarnation: 1, T: k.T}, facts)
			}
			got := servers[a.Server].PromiseTo(now, 1)
			if a.Withdraw {
				got = servers[a.Server].WithdrawIfExpired(now, 1)
			}
			p.ReceivePromise(now, a, got)
		}
		if p.State() == PollAlive {
			return
		}
	}
	t.Fatalf("awake: %v, and the poll is in state %d", awake, p.State())
}

// One server's promise does not make a worker alive, however late the other servers
// respond.
func TestPollCountsPromisesOnly(t *testing.T) {
	k := Conditions{T: TDefault, MayFence: true}
	p := NewPoll(0, 1, 0, three)
	p.Step(0, k)
	asks, _ := p.Step(2*TDefault, k)
	p.ReceivePromise(2*TDefault, asks[0], Promise{Withdrawn: true})
	p.ReceivePromise(2*TDefault, asks[1], Promise{})
	p.ReceivePromise(2*TDefault, asks[2], Promise{Left: TDefault})
	if s := p.State(); s == PollAlive {
		t.Fatal("a worker with one promise is taken to be alive")
	}
}

// L4, L5: the reasons for refusing a renewal. Only two of them end the incarnation.
func TestGrant(t *testing.T) {
	good := Facts{Logged: 5, Applied: 5, Current: true, CaughtUp: true}
	ren := Renewal{Incarnation: 7, T: TDefault, Config: 5}
	for name, c := range map[string]struct {
		change func(f *Facts, r *Renewal, s *Server)
		want   wire.Code
	}{
		"good":            {func(*Facts, *Renewal, *Server) {}, wire.Code_OK},
		"later in log":    {func(f *Facts, _ *Renewal, _ *Server) { f.Logged = 6 }, wire.Code_LEASE_OTHER_CONFIG},
		"later applied":   {func(f *Facts, _ *Renewal, _ *Server) { f.Logged, f.Applied = 6, 6 }, wire.Code_LEASE_OTHER_CONFIG},
		"not applied yet": {func(f *Facts, _ *Renewal, _ *Server) { f.Applied = 4 }, wire.Code_LEASE_BEHIND},
		"unknown yet":     {func(f *Facts, _ *Renewal, _ *Server) { f.Current = false }, wire.Code_LEASE_BEHIND},
		"replaying":       {func(f *Facts, _ *Renewal, _ *Server) { f.CaughtUp = false }, wire.Code_LEASE_BEHIND},
		"fenced":          {func(f *Facts, _ *Renewal, _ *Server) { f.Current, f.Past = false, true }, wire.Code_WORKER_FENCED},
		"withdrawn":       {func(_ *Facts, _ *Renewal, s *Server) { s.WithdrawIfExpired(0, 7) }, wire.Code_LEASE_WITHDRAWN},
		"too long":        {func(_ *Facts, r *Renewal, _ *Server) { r.T = TMax + 1 }, wire.Code_BAD_REQUEST},
		"too short":       {func(_ *Facts, r *Renewal, _ *Server) { r.T = TMin - 1 }, wire.Code_BAD_REQUEST},
	} {
		t.Run(name, func(t *testing.T) {
			f, r, s := good, ren, boundServer(TMax)
			c.change(&f, &r, s)
			code := s.GrantRenewal(0, r, f)
			over := Grant{Code: code}.EndsIncarnation()
			if code != c.want || over != (code == wire.Code_WORKER_FENCED || code == wire.Code_LEASE_WITHDRAWN) {
				t.Fatalf("%v, over %v", code, over)
			}
			if promised := s.PromiseTo(0, 7).Left > 0; promised != (code == wire.Code_OK) {
				t.Fatalf("%v, and promised: %v", code, promised)
			}
		})
	}
}

// Lowering T does not shorten an existing promise. A restarted server waits for the
// longest possible promise and keeps its withdrawals.
func TestServerKeepsItsWord(t *testing.T) {
	s := boundServer(TMax)
	f := Facts{Current: true, CaughtUp: true}
	s.GrantRenewal(0, Renewal{Incarnation: 7, T: TMax}, f)
	s.GrantRenewal(0, Renewal{Incarnation: 7, T: TMin}, f)
	if p := s.WithdrawIfExpired(TMax-1, 7); p.Withdrawn || p.Left != 1 {
		t.Fatalf("%+v", p)
	}
	s = NewServer(time.Hour, []uint64{3}, TMax)
	if p := s.WithdrawIfExpired(time.Hour+TMax-1, 7); p.Withdrawn || !p.Quiet {
		t.Fatalf("%+v", p)
	}
	if code := s.GrantRenewal(time.Hour, Renewal{Incarnation: 3, T: TMin}, f); code != wire.Code_LEASE_WITHDRAWN {
		t.Fatal(code)
	}
	if p := s.WithdrawIfExpired(time.Hour+TMax, 7); !p.Withdrawn {
		t.Fatalf("%+v", p)
	}
}

// L1 and L6 at the worker: the lease counts from the send time that completes a
// majority; grants with another configuration or an unknown nonce are ignored; and
// without a leader the worker only probes until a leader responds.
func TestHolder(t *testing.T) {
	const T = TDefault
	var h Holder
	h.BeginIncarnation(7, 0)
	h.SetVoters(1, three)
	first := h.NextRenewals(0, T)
	second := h.NextRenewals(T/4, T)
	grant := func(r Renewal, leads bool) {
		h.ReceiveGrant(Grant{Server: r.Server, Nonce: r.Nonce, T: r.T, Code: wire.Code_OK, Leads: leads})
	}
	grant(second[0], false)
	if _, ok := h.Lease().TimeLeft(7, T/4); ok {
		t.Fatal("a lease by one of three")
	}
	grant(first[1], true)
	if l := h.Lease(); l != (Lease{7, ShrinkForDrift(T) - Margin}) {
		t.Fatalf("%v, want until %v", l, ShrinkForDrift(T)-Margin)
	}
	if _, ok := h.Lease().TimeLeft(8, 0); ok {
		t.Fatal("a lease of another incarnation")
	}
	h.SetVoters(2, three)
	grant(second[1], false)
	if h.Lease().Until != ShrinkForDrift(T)-Margin {
		t.Fatal("grants were counted across configurations")
	}
	late := SilenceLeases*T + 1
	probes := h.NextRenewals(late, T)
	if len(probes) != len(three) || probes[0].T != 0 {
		t.Fatalf("without a leader it sends %+v", probes)
	}
	grant(probes[0], true)
	if h.NextRenewals(late, T)[0].T != T {
		t.Fatal("a leader was heard, and it still does not renew")
	}
	if h.ReceiveGrant(Grant{Server: "a", Nonce: 1 << 40, Code: wire.Code_WORKER_FENCED}) {
		t.Fatal("an answer to nothing ended the incarnation")
	}
}

// Voters reports replaced sets for VoterWait, reports an incomplete list after a
// snapshot, and does not wait again for sets that had expired before a restart.
func TestVoters(t *testing.T) {
	var v Voters
	check := func(now time.Duration, earlier int, complete bool) {
		t.Helper()
		if sets, ok := v.FormerSets(now); len(sets) != earlier || ok != complete {
			t.Fatalf("at %v: %v, complete: %v", now, sets, ok)
		}
	}
	v.ApplyConfig(0, 1, three, false)
	check(0, 0, true) // the cluster's first
	if over := v.SettledConfig(0); over != 1 {
		t.Fatalf("over: %d", over)
	}
	v.ApplyConfig(1, 5, three[:2], false)
	check(1, 1, true)
	v.ApplyConfig(2, 9, three, false)
	check(2, 2, true)
	if over := v.SettledConfig(2 + VoterWait - 1); over != 1 {
		t.Fatalf("over: %d", over)
	}
	if over := v.SettledConfig(2 + VoterWait); over != 9 {
		t.Fatalf("over: %d", over)
	}

	for over, complete := range map[uint64]bool{0: false, 5: false, 9: true} {
		v = Voters{}
		v.ApplyConfig(0, 9, three, true) // from a snapshot
		v.RestoreSettledConfig(over)
		check(VoterWait-1, 0, complete)
		check(VoterWait, 0, true)
	}
	v.ApplyConfig(2*VoterWait, 12, three[:2], false)
	check(2*VoterWait, 1, true)
}

// L4: after two changes, from abc to abd, two of the voters agree to a fence at once if
// they leave no majority of the former voters: a and b do, a and d do not.
func TestPollAsksFormerVoters(t *testing.T) {
	voters := []string{"a", "b", "d"}
	k := Conditions{Dead: true, T: TDefault, MayFence: true, Earlier: [][]string{{"a", "b"}, three}}
	for dead, want := range map[string]PollState{"d": PollAgreed, "b": PollRuns} {
		p := NewPoll(0, 1, 0, voters)
		for now := time.Duration(0); now < TDefault; now += 10 * time.Millisecond {
			asks, _ := p.Step(now, k)
			for _, a := range asks {
				if a.Server != dead && a.Server != "c" {
					p.ReceivePromise(now, a, Promise{Withdrawn: a.Withdraw})
				}
			}
		}
		if s := p.State(); s != want {
			t.Errorf("without c and %s the poll is in state %d, want %d", dead, s, want)
		}
		k := k
		k.Earlier = nil // their leases are over
		for _, now := range []time.Duration{TDefault, TDefault + 1} {
			asks, _ := p.Step(now+pollRound, k)
			for _, a := range asks {
				if a.Server != dead {
					p.ReceivePromise(now+pollRound, a, Promise{Withdrawn: a.Withdraw})
				}
			}
		}
		if s := p.State(); s != PollAgreed {
			t.Errorf("without %s it is in state %d in the end", dead, s)
		}
	}
}

// A leader that has not run has no evidence against a worker, whose renewals may be waiting for it.
func TestPauseOfTheLeaderProlongsThePoll(t *testing.T) {
	const T, pause = TDefault, TDefault / 2
	agreedAfter := func(pause time.Duration) time.Duration {
		agreed, _ := play(t, 0, func(now time.Duration) Conditions {
			return Conditions{T: T, MayFence: true, Paused: min(max(now-T-T/4, 0), pause)}
		}, 2*time.Millisecond, 10*T)
		return agreed
	}
	if without, with := agreedAfter(0), agreedAfter(pause); with < without+pause {
		t.Errorf("the poll ends after %v, and with a pause of %v after %v", without, pause, with)
	}
}
