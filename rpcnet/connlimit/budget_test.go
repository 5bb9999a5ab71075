package connlimit

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	kib       = 1 << 10
	poolBytes = 1024 * kib
	connBytes = 32 * kib
	// connsMax is how many connections a pool admits.
	connsMax = poolBytes / 8 * 7 / connBytes
)

// testBudget lives in a synctest bubble. Its connections release their holdings when they are evicted, unless they are stuck.
type testBudget struct {
	*Budget
	isStuck bool

	mu      sync.Mutex
	evicted []string // the addresses
}

func withBudget(t *testing.T, files int, test func(*testing.T, *testBudget)) {
	synctest.Test(t, func(t *testing.T) {
		limits := Limits{Bytes: poolBytes, Files: files}
		test(
			t,
			&testBudget{
				Budget: NewBudget(
					Config{
						Unauthenticated: limits,
						Users:           limits,
						Sessions:        limits,
						Clock:           env.OSClock{},
						Log:             slog.New(slog.DiscardHandler),
					},
				),
			},
		)
	})
}

// connect returns nil if the connection is refused.
func (b *testBudget) connect(address string) *Holding {
	holdings := make(chan *Holding, 1)
	h, ok := b.Add(Conn{Address: address, Bytes: connBytes, HasFile: true, Evict: func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.evicted = append(b.evicted, address)
		if !b.isStuck {
			(<-holdings).Release()
		}
	}})
	holdings <- h
	synctest.Wait()
	if !ok {
		return nil
	}
	return h
}

// logIn returns nil if the user is refused.
func (b *testBudget) logIn(address, user string) *Holding {
	h := b.connect(address)
	ok := h != nil && h.LogIn(&wire.Grant{Identity: user})
	synctest.Wait()
	if !ok {
		h.Release()
		return nil
	}
	return h
}

func (b *testBudget) wantEvicted(t *testing.T, addresses ...string) {
	t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.evicted, addresses) {
		t.Errorf("evicted %q, want %q", b.evicted, addresses)
	}
	b.evicted = nil
}

func TestHeaviestAddressGivesWay(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.connect("slow")
		for b.connect("flood") != nil {
		}
		b.wantEvicted(t)
		if b.connect("honest") == nil {
			t.Error("a light address is refused")
		}
		b.wantEvicted(t, "flood")
		time.Sleep(patience)
		if b.connect("flood") == nil {
			t.Error("an address cannot replace its own idle connections")
		}
		b.wantEvicted(t, "flood") // and not the oldest
	})
}

// Honest clients that come at once must not displace each other before any has logged in.
func TestEqualUnauthenticatedClientsHaveTheirPatience(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		first := b.connect("first")
		first.Grow(2 * connBytes)
		for i := 0; b.connect(fmt.Sprint(i)) != nil; i++ {
		}
		first.Grow(connBytes) // from the reserve
		b.wantEvicted(t)
		time.Sleep(patience)
		if b.connect("late") == nil {
			t.Error("idle unauthenticated clients shut a newcomer out")
		}
		b.wantEvicted(t, "first")
	})
}

func TestGrowthEndsTheHoldingThatGrows(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.connect("other")
		b.connect("greedy").Grow(poolBytes)
		b.wantEvicted(t, "greedy")
	})
}

func TestUnauthenticatedClientsDisplaceNoUser(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.logIn("home", "ada").Grow(poolBytes / 2)
		backEnd := b.connect("office")
		backEnd.LogIn(&wire.Grant{Allowed: wire.Permission_PERMISSION_INTERNAL})
		backEnd.Grow(2 * poolBytes)
		time.Sleep(patience)
		for b.connect("flood") != nil {
		}
		b.wantEvicted(t)
	})
}

func TestHeaviestUserOrAddressGivesWay(t *testing.T) {
	for name, abuser := range map[string]func(i int) (address, user string){
		"one user at many addresses": func(i int) (string, string) { return fmt.Sprint("abuser ", i), "eve" },
		"many users at one address":  func(i int) (string, string) { return "abuser 0", fmt.Sprint(i) },
	} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, 0, func(t *testing.T, b *testBudget) {
				for i := 0; b.logIn(abuser(i)) != nil; i++ {
				}
				if b.logIn("home", "ada") == nil {
					t.Error("a light user is refused")
				}
				b.wantEvicted(t, "abuser 0")
			})
		})
	}
}

func TestFullPoolKeepsItsLightUsers(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.logIn("first", "ada").Grow(4 * connBytes)
		time.Sleep(patience)
		for i := 0; b.logIn(fmt.Sprint(i), fmt.Sprint(i)) != nil; i++ {
		}
		b.wantEvicted(t)
	})
}

func TestEvictedHoldingsCountUntilTheyEnd(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.isStuck = true
		for range 3 * connsMax {
			b.connect("flood")
			time.Sleep(patience)
		}
		b.wantEvicted(t, "flood") // one, and then the address waits for it
		for i := range 3 * connsMax {
			b.connect(fmt.Sprint(i))
			time.Sleep(patience)
		}
		if unauthenticated, _ := b.Stats(); unauthenticated.Bytes > poolBytes/2*3 {
			t.Errorf("unauthenticated clients hold %d bytes", unauthenticated.Bytes)
		}
	})
}

func TestFileDescriptorsAreBounded(t *testing.T) {
	withBudget(t, 8, func(t *testing.T, b *testBudget) {
		conns := 0
		for b.connect("flood") != nil {
			conns++
		}
		if conns != 7 {
			t.Errorf("%d connections were admitted", conns)
		}
	})
}

// After any operations, the sums are those of the holdings, and nothing stays once all are released.
func TestSumsFollowTheHoldings(t *testing.T) {
	withBudget(t, 20, func(t *testing.T, b *testBudget) {
		b.isStuck = true
		rng := rand.New(rand.NewPCG(1, 1))
		name := func() string { return fmt.Sprint(rng.IntN(4)) }
		all := []*Holding{b.AddExempt()}
		for range 5000 {
			h := all[len(all)-1-rng.IntN(min(len(all), 40))]
			switch rng.IntN(12) {
			case 0, 1:
				if conn := b.connect(name()); conn != nil {
					all = append(all, conn)
				}
			case 2:
				part, _ := h.AddPart(12*kib, func() {})
				all = append(all, part)
			case 3:
				h.Grow(rng.IntN(600*kib) - int(h.bytes.Load())/2)
			case 4, 5:
				h.LogIn(&wire.Grant{Identity: name()})
			case 6:
				h.SetAddress(name())
			case 7:
				h.CountAsUnauthenticated(name())
			case 8:
				h.Exempt()
			default:
				h.Release()
			}
			if len(all) > 40 {
				all[0].Release()
				all = all[1:]
			}
			sums := map[*pool]int{}
			for _, h := range all {
				if p := h.pool.Load(); p != nil {
					sums[p] += p.weightOf(h, h.counted.Load())
				}
			}
			if unauthenticated, users := b.Stats(); unauthenticated.Bytes != sums[&b.unauthenticated] || users.Bytes != sums[&b.users] {
				t.Fatalf("the pools count %+v and %+v, and their holdings %v", unauthenticated, users, sums)
			}
		}
		for _, h := range all {
			h.Release()
		}
		for _, p := range []*pool{&b.unauthenticated, &b.users} {
			if p.shed == 0 || p.byAge.Len()+len(p.byAddress.byKey)+len(p.byUser.byKey) != 0 {
				t.Errorf("a pool has shed %d, and keeps %v and %v", p.shed, p.byAddress.byKey, p.byUser.byKey)
			}
		}
	})
}

func TestAddressOf(t *testing.T) {
	for remote, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1", "[::ffff:192.0.2.1]:80": "192.0.2.1", "[2001:db8:1:2:3::4]:80": "2001:db8:1:2::/64", "n1:7400": "n1",
	} {
		if got := AddressOf(remote); got != want {
			t.Errorf("%s counts as %s, want %s", remote, got, want)
		}
	}
	if got := addressOfGrant([]byte{0x20, 1, 0xd, 0xb8, 0, 1, 0, 2}); got != "2001:db8:1:2::/64" {
		t.Errorf("a grant's address counts as %s", got)
	}
}

func TestLightUserPassesOthersAtItsAddress(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		b.isStuck = true
		for b.logIn("proxy", "eve") != nil {
		}
		for _, user := range []string{"ada", "bob"} {
			if b.logIn("proxy", user) == nil {
				t.Errorf("%s is refused", user)
			}
		}
	})
}

func TestEqualSessionsTakeTurns(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		add := func(user string) bool {
			return b.AddSession(wire.UserKey(user), connBytes, func() { b.evicted = append(b.evicted, user) }) != nil
		}
		for i := 0; add(fmt.Sprint(i)); i++ {
		}
		if b.logIn("home", "ada") == nil {
			t.Error("sessions keep a client out")
		}
		b.wantEvicted(t)
		time.Sleep(sessionPatience)
		if !add("late") {
			t.Error("a session waits for ever")
		}
		b.wantEvicted(t, "0")
	})
}

// watchedClock calls a function whenever it is read.
type watchedClock struct {
	env.OSClock
	onRead func()
}

func (c watchedClock) Now() time.Duration {
	c.onRead()
	return 0
}

// What a connection receives while it changes its pool must be counted too.
func TestHoldingIsCountedWhileItMoves(t *testing.T) {
	withBudget(t, 0, func(t *testing.T, b *testBudget) {
		h, _ := b.Add(Conn{Address: "a", Bytes: connBytes, Evict: func() {}})
		var seen []bool
		b.clock = watchedClock{onRead: func() { seen = append(seen, h.IsCounted()) }} // a move reads the clock
		if !h.SetAddress("b") || len(seen) == 0 || slices.Contains(seen, false) {
			t.Errorf("during its move, the holding was counted: %v", seen)
		}
		h.Exempt()
		if h.IsCounted() {
			t.Error("an exempt holding is counted")
		}
	})
}
