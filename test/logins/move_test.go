package logins

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"
	"github.com/alexedwards/scs/v2/memstore"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// move takes a site from its library's own store to Baton, and back.
type move struct {
	cluster       *testcluster.Cluster
	former, baton *site
	operator      *browser
	browsers      []browser
	// carts has the field "cart" after the step "cart 1" and "cart 2", as the library's own store returns it.
	carts map[int]string
	// The login of the user who is named like the site is never used after this interval.
	beforeFirst, afterFirst time.Time
}

func startMove(t *testing.T, c *testcluster.Cluster, start func(*testing.T, settings), cfg settings, size int) *move {
	m := &move{cluster: c, baton: startSite(t, start, cfg), carts: map[int]string{}}
	cfg.IsControl = true
	m.former = startSite(t, start, cfg)
	m.operator = &browser{t: t, site: m.former}
	m.beforeFirst = time.Now()
	m.former.logIn(t, cfg.Site)
	m.afterFirst = time.Now()
	m.browsers = m.former.logInAll(t, size, "cart 1")
	for _, count := range []int{1, 2} {
		b := m.former.logIn(t, "control", fmt.Sprint("cart ", count))
		m.carts[count] = b.do().Fields["cart"]
		b.do("logout")
	}
	return m
}

// expect checks each browser at a site. cartOf returns the count in its cart, or 0 if it must be logged out.
func (m *move) expect(t *testing.T, s *site, cartOf func(i int) int) {
	t.Helper()
	forEach(t, len(m.browsers), func(i int) error {
		b, want := m.browsers[i], map[string]string{}
		if count := cartOf(i); count > 0 {
			want = map[string]string{"user": fmt.Sprint("user", i), "tab": fmt.Sprint(count), "cart": m.carts[count]}
		}
		b.site = s
		if r := b.fetch(); r.err != nil || !maps.Equal(r.Fields, want) {
			return cmp.Or(r.err, fmt.Errorf("user %d has the fields %v, want %v", i, r.Fields, want))
		}
		return nil
	})
}

func (m *move) expectClosed(t *testing.T) {
	t.Helper()
	b := m.browsers[1]
	b.site = m.baton
	if b.fetch().err == nil {
		t.Error("a closed site has served a page")
	}
}

// storedAt returns the time of the import that has last sent the login of a user.
func (m *move) storedAt(t *testing.T, user string) time.Time {
	logins, err := m.cluster.Admin().Logins(rig.Context(t), m.baton.Site, user)
	rig.Must(t, err)
	return logins[0].Used
}

func (m *move) moveIn(t *testing.T) {
	m.operator.do("import live")
	m.expectClosed(t)
	if m.operator.fetch("moveback apply").err == nil {
		t.Fatal("a site that has not moved has moved back")
	}
	stored := m.storedAt(t, "user2")
	loggedOut := m.browsers[0]
	loggedOut.do("logout")
	m.browsers[1].do("cart 2", "put tab 2")

	began := time.Now()
	imported := m.operator.do("import").Imported
	took := time.Since(began)
	if imported != len(m.browsers) || m.storedAt(t, "user2") != stored || m.storedAt(t, "user1") == stored {
		t.Errorf("the last import has counted %d logins, or has not sent exactly the changed one", imported)
	}

	// The cluster knows the first login's expiry in whole seconds, and each step of its import has lengthened it.
	first, err := m.cluster.Admin().Sessions(rig.Context(t), admin.SessionFilter{Identity: m.baton.Site})
	rig.Must(t, err)
	idle, left := time.Duration(m.baton.Idle)*time.Second, time.Duration(first[0].ExpiresInS)*time.Second
	if left < idle-time.Since(m.beforeFirst)-3*time.Second || left > idle-began.Sub(m.afterFirst)+took+3*time.Second {
		t.Errorf("a login that was last used %v ago has %v of %v left", time.Since(m.afterFirst), left, idle)
	}
	m.expect(t, m.baton, func(i int) int { return cmp.Or(map[int]int{0: -1, 1: 2}[i], 1) })
}

func (m *move) moveBack(t *testing.T) {
	// Each browser keeps its imported cookie, as a thief would.
	steps := [][]string{{"logout"}, {"cart 2", "put tab 2"}, {"delete user"}, {"renew"}, nil}
	forEach(t, len(m.browsers), func(i int) error {
		b := m.browsers[i]
		b.site = m.baton
		if steps[i%5] == nil {
			return nil
		}
		return b.fetch(steps[i%5]...).err
	})
	if m.operator.fetch("import").err == nil {
		t.Error("a site that has served has accepted an import")
	}
	m.baton.logIn(t, "newcomer")

	fifth := len(m.browsers) / 5
	want := moved{Kept: 2*fifth + 1, Deleted: 3*fifth - 1, Lost: fifth + 1}
	for _, step := range []string{"moveback", "moveback apply"} {
		if got := m.operator.do(step).Moved; got != want {
			t.Errorf("%s: got %+v, want %+v", step, got, want)
		}
	}
	cartOf := func(i int) int { return map[int]int{1: 2, 4: 1}[i%5] }
	m.expect(t, m.former, cartOf)
	m.expectClosed(t)

	// Baton has not seen this logout, so it must undo it neither by another way back nor after another import.
	loggedOut := m.browsers[4]
	loggedOut.do("delete user")
	if m.operator.fetch("moveback apply").err == nil {
		t.Error("the site has moved back twice")
	}
	m.operator.do("import")
	loggedOut.site = m.baton
	if user := loggedOut.do().Fields["user"]; user != "" {
		t.Errorf("after a second move, %s is logged in again", user)
	}
	m.operator.do("clear")
	m.browsers[1].want("")
}

// deafStore ignores deletions while isDeaf is set.
type deafStore struct {
	*formerStore
	isDeaf bool
}

func (s *deafStore) Delete(token string) error {
	if s.isDeaf {
		return nil
	}
	return s.formerStore.Delete(token)
}

func testSCSSource(t *testing.T, client *backend.Client) {
	ctx, former, manager := rig.Context(t), scs.New(), scs.New()
	manager.IdleTimeout = time.Hour
	stored := &deafStore{formerStore: &formerStore{MemStore: memstore.New()}}
	former.Store = stored
	store, err := scsstore.New(manager, scsstore.Config{Client: client, Site: "source", User: userOf})
	rig.Must(t, err)
	tokenOf := func(name string) string { return name + strings.Repeat("-", 40) }
	for user, history := range map[string]string{"ada": "", "bob": "", "hoarder": strings.Repeat("x", 900_000)} {
		data, err := former.Codec.Encode(time.Now().Add(time.Hour), map[string]any{"user": user, "history": history})
		rig.Must(t, cmp.Or(err, stored.Commit(tokenOf(user), data, time.Now().Add(time.Minute))))
	}
	rig.Must(t, stored.Commit(tokenOf("broken"), []byte("no gob"), time.Now().Add(time.Minute)))

	source := scsstore.Source{Manager: former, TimeLeft: stored.timeLeft}
	if _, err := store.Import(ctx, source); err == nil || !strings.Contains(err.Error(), `"broken…"`) {
		t.Errorf("an import without OnSkip: %v", err)
	}
	skipped, progress := "", 0
	source.OnSkip, source.Progress = func(err error) { skipped += err.Error() }, func(count int) { progress = count }
	if count, err := store.Import(ctx, source); count != 2 || progress != 2 || !strings.Contains(skipped, `user "hoarder"`) {
		t.Errorf("%d logins were imported, with the progress %d and the errors %q and %v", count, progress, skipped, err)
	}

	rig.Must(t, store.EndAll(ctx, "bob"))
	owns := func(_ string, values map[string]any) bool { return values["user"] != "admin" }
	expectStored := func(after string, names ...string) {
		t.Helper()
		all, _ := stored.All()
		if len(all) != len(names) || slices.ContainsFunc(names, func(name string) bool { return all[tokenOf(name)] == nil }) {
			t.Errorf("after %s, the former store has %q", after, slices.Sorted(maps.Keys(all)))
		}
	}
	for advice, scope := range map[string]scsstore.Scope{"set Exclusive": {}, "set SkipUnreadable": {Owns: owns}} {
		_, moveErr := store.MoveBack(ctx, source, scsstore.MoveBackOptions{Apply: true, BatonIsCurrent: true, Scope: scope})
		_, clearErr := scsstore.ClearFormer(ctx, source, scope)
		if strings.Count(fmt.Sprint(moveErr, clearErr), advice) != 2 {
			t.Errorf("want %q twice: %v; %v", advice, moveErr, clearErr)
		}
	}
	if _, err := store.MoveBack(ctx, source, scsstore.MoveBackOptions{}); !strings.Contains(fmt.Sprint(err), "set SkipUnreadable") {
		t.Errorf("a count without Owns: %v", err)
	}
	options := scsstore.MoveBackOptions{Apply: true, Owns: owns, SkipUnreadable: true}
	if _, err := store.MoveBack(ctx, source, options); !strings.Contains(fmt.Sprint(err), "set BatonIsCurrent") {
		t.Errorf("after what may have been a rehearsal: %v", err)
	}
	expectStored("the refusals", "ada", "bob", "hoarder", "broken")

	options.BatonIsCurrent, stored.isDeaf = true, true
	if _, err := store.MoveBack(ctx, source, options); !strings.Contains(fmt.Sprint(err), "still has a login that was deleted") {
		t.Errorf("with a former store that deletes nothing: %v", err)
	}
	stored.isDeaf = false

	// Another site shares the former store.
	data, err := former.Codec.Encode(time.Now().Add(time.Hour), map[string]any{"user": "admin"})
	rig.Must(t, cmp.Or(err, stored.Commit(tokenOf("admin"), data, time.Now().Add(time.Hour))))
	_, err = store.MoveBack(ctx, source, options)
	rig.Must(t, err)
	expectStored("the way back", "ada", "admin", "broken")
	if left, _ := stored.timeLeft(ctx, tokenOf("ada")); left > 2*time.Minute || left <= 0 {
		t.Errorf("the former store keeps a login for %v that had a minute left", left)
	}
	_, err = scsstore.ClearFormer(ctx, source, options.Scope)
	rig.Must(t, err)
	expectStored("ClearFormer", "admin", "broken")
	if _, err := scsstore.ClearFormer(ctx, source, options.Scope); !strings.Contains(fmt.Sprint(err), "has no login of your site") {
		t.Errorf("ClearFormer of a store that has only the entries of others: %v", err)
	}
}
