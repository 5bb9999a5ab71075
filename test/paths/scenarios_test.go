package paths

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// A scenario checks promises on one path.
type scenario struct {
	name, promises, about string
	// long is set if go test leaves the scenario to make test-paths.
	long bool
	run  func(*path)
}

var scenarios = []scenario{
	{
		"move",
		"P3 P4 P5",
		"The session moves twice between calls. Each call counts once, another client reads it at once, and each push arrives in order.",
		false,
		move,
	},
	{
		"reused id",
		"P3 P5 P7",
		"The id is closed and opened again. The former clients get an error, and nothing of the new session.",
		false,
		reusedID,
	},
	{
		"private pushes",
		"P5 P7",
		"A handler pushes to a user, to one of the user's tabs, and to an anonymous tab, while the session moves. Each push reaches only its recipient, and not a user who is named like the anonymous tab. Hundreds of pushes for others cause no gap.",
		false,
		privatePushes,
	},
	{
		"revocation",
		"P7",
		"A user who only listens is listed. A disconnect ends the listener and refuses the user's calls, although the issuer's clock is ahead.",
		false,
		revocation,
	},
	{"wrong secret", "P7 P8", "A wrong secret and an unknown id are refused, and cost no log entry.", false, wrongSecret},
	{
		"login",
		"P3 P7",
		"Two devices of a user open a session at once, without a ticket. Another user gets the permission that the state gives. After the session has ended, no former handle opens it again or reaches its successor.",
		false,
		loginOnTwoDevices,
	},
	{
		"expulsion",
		"P7",
		"A handler puts a user out. The user's listener gets no further push, and the user's calls are refused, also after a move. Another user goes on through the move, until a revocation.",
		false,
		expulsion,
	},
	{
		"unauthorized",
		"P7 P8 P9",
		"A user whom `authorize` refuses, a user without the right to open, and a client without credentials are refused, and cost no log entry.",
		false,
		unauthorized,
	},
	{
		"quota",
		"P8 P9",
		"A user is at the quota of sessions. Further opens and listeners are refused, and the user's sessions go on.",
		false,
		quota,
	},
	{
		"greedy caller",
		"P9",
		"One user sends 60 slow calls from 30 clients. Another member's call does not wait for them all.",
		false,
		greedyCaller,
	},
	{"large requests", "P9", "A user who sends large requests is slowed to the user rate. Another user is served.", false, largeRequests},
	{"anonymous", "P9", "The same for an anonymous page behind a trusted proxy, and another page with another address.", false, anonymous},
	{
		"many requests",
		"P9",
		"A user sends 300 slow calls at once. The node holds only that user's share of them, and serves another user.",
		true,
		manyRequests,
	},
	{"many replies", "P3 P9", "An anonymous page gets 2 MB of replies and goes on calling, and so does another page.", false, manyReplies},
	{
		"signals",
		"P7 P8",
		"Signals name their true sender, and reach only their receivers. A viewer's signal and an undeclared one are refused. Presence is restored after a move, and ends with its tab or a revocation.",
		false,
		signals,
	},
	{
		"crash",
		"P2 P3 P4 P5",
		"The owner is killed during calls. Each call counts once, each push arrives in order, and `baton report` has the failover.",
		false,
		crash,
	},
	{
		"login and crash",
		"P3 P7",
		"The owner is killed just after an expulsion. The expelled user stays out, and another user's calls and pushes go on.",
		true,
		loginAndCrash,
	},
	{
		"retry",
		"P3 P4",
		"The owner freezes during a call, and thaws after the client has repeated the call at the next owner. The call counts once.",
		true,
		retry,
	},
	{
		"restore",
		"P5 P8",
		"The cell is restored from a backup. A listener gets a gap or an error before any further push, and a new client finds the backup's state.",
		true,
		restore,
	},
}

// gone has the codes for a session that has ended, or whose id has another secret.
var gone = []string{"session_closed", "session_expired", "unknown_session", "bad_secret"}

func move(p *path) {
	id := p.room()
	ada, bob := p.join(p.name("ada"), id), p.join(p.name("bob"), id)
	f, n := p.follow(p.join(p.name("max"), id), ada)
	for _, to := range []*localcluster.Node{p.cluster.peer, p.cluster.owner} {
		p.move(id, to)
		for range 3 {
			n++
			p.add(ada, n, input{})
			p.checkCount(bob, n)
		}
	}
	f.expectUpTo(n)
}

func reusedID(p *path) {
	id, secret := p.room(), secretOf("another")
	ada := p.join(p.name("ada"), id)
	f, _ := p.follow(p.join(p.name("max"), id), ada)
	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (any, error) { return nil, a.CloseSession(p.ctx, admin.SessionAct{ID: id}) })
	rig.Must(p, err)
	p.prepare("", baton.OpenOptions{ID: id, Secret: secret, Shared: true})
	bob := p.dial(p.name("bob")).session(id, secret)
	p.add(bob, 1, input{})
	_, err = ada.call(p.ctx, "add", input{})
	p.checkRefused("a call for the former session", err, gone...)
	f.expectEnd(gone...)
	p.checkCount(bob, 1)
}

func revocation(p *path) {
	id, eve := p.room(), p.name("eve")
	credentials := fmt.Sprint(eve, "@", time.Now().Add(time.Hour).Unix())
	ada := p.join(p.name("ada"), id)
	f, n := p.follow(p.join(credentials, id), ada)
	if list := p.clients(id, eve); len(list) != 1 {
		p.Fatalf("the listener is listed as %+v", list)
	}
	_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.Disconnected, error) {
		return a.Disconnect(p.ctx, admin.DisconnectRequest{Identity: eve})
	})
	rig.Must(p, err)
	p.add(ada, n+1, input{})
	f.expectEnd("revoked")
	_, err = p.join(credentials, id).call(p.ctx, "add", input{})
	p.checkRefused("a call with revoked credentials", err, "revoked")
	p.checkCount(ada, n+1)
}

func wrongSecret(p *path) {
	id, eve := p.room(), p.dial(p.name("eve"))
	p.checkRefusalsAreFree(func() {
		p.checkCallRefused("a guess", eve.session(id, secretOf("a guess")), "bad_secret")
	}, func() {
		p.checkCallRefused("a guess", eve.session(p.id("none"), secretOf("a guess")), "unknown_session")
	})
}

// checkRefusalsAreFree checks that each kind of guess costs no log entry.
func (p *path) checkRefusalsAreFree(kinds ...func()) {
	const guesses = 10
	index := func() uint64 {
		st, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.Status, error) { return p.cluster.inCell(a).Status(p.ctx) })
		rig.Must(p, err)
		return st.AppliedIndex
	}
	costliest := func() (entries uint64) {
		for _, guess := range kinds {
			before := index()
			for range guesses {
				guess()
			}
			entries = max(entries, index()-before)
		}
		return entries
	}
	p.together(func() error { return nil })
	p.alone(func() {
		// The cluster also writes for other reasons, but not during each round.
		fewest := uint64(guesses)
		for round := 0; round < 5 && fewest >= guesses/2; round++ {
			fewest = costliest()
		}
		if fewest >= guesses/2 {
			p.Fatalf("%d guesses have cost %d log entries", guesses, fewest)
		}
	})
	p.together(func() error { return nil })
}

// limitSessions sets the quota of sessions of each user, until the scenario ends.
func (p *path) limitSessions(n uint64) {
	set := func(ctx context.Context, n uint64) error {
		_, err := ask(ctx, p.cluster, func(a *admin.Client) (admin.Limits, error) {
			return a.SetLimits(ctx, admin.LimitsChange{Identity: &admin.Quota{Sessions: n}})
		})
		return err
	}
	p.together(func() error {
		p.atEnd(func(ctx context.Context) error { return set(ctx, 0) })
		if err := set(p.ctx, n); err != nil {
			return err
		}
		// It returns when all nodes have applied all earlier changes.
		_, err := ask(p.ctx, p.cluster, func(a *admin.Client) (admin.Disconnected, error) {
			return a.Disconnect(p.ctx, admin.DisconnectRequest{Identity: "nobody"})
		})
		return err
	})
}

func quota(p *path) {
	p.limitSessions(3)
	user := p.name("ada")
	kept := p.prepare(user, baton.OpenOptions{ID: p.id("kept-ada")})
	watched := p.prepare(user, baton.OpenOptions{ID: p.id("watched-ada")})
	f := p.listen(p.join(user, watched))
	rig.Must(p, until(p.ctx, "the listener is there", func() bool {
		return slices.ContainsFunc(p.clients(watched, user), func(c admin.ClientInfo) bool { return c.IdleUS == 0 })
	}))
	ada := p.dial(user)
	rig.Must(p, ada.open(p.ctx, p.id("third-ada")))
	p.checkRefused("an open beyond the quota", ada.open(p.ctx, p.id("fourth-ada")), "quota_exceeded")
	p.add(p.join(user, kept), 1, input{})
	writer := p.join(user, watched)
	p.add(writer, 1, input{})
	f.expectUpTo(1)
	p.move(watched, p.cluster.peer) // the listener attaches again, while all of the user's sessions have clients
	p.add(writer, 2, input{})
	f.expectUpTo(2)

	room, max := p.room(), p.name("max")
	caller := p.join("", room)
	for range 3 {
		p.follow(p.join(max, room), caller)
	}
	fourth := p.listen(p.join(max, room))
	rig.Must(p, until(p.ctx, "the fourth listener is refused or served", func() bool {
		_, err := caller.call(p.ctx, "add", input{})
		return err != nil || len(fourth.events)+len(fourth.ended) > 0
	}))
	fourth.expectEnd("quota_exceeded")
}

// flood sends calls at once, and returns their results. They are given up when the scenario ends.
func (p *path) flood(s session, calls int, in input) <-chan error {
	results := make(chan error, calls)
	for range calls {
		go func() {
			_, err := s.call(p.ctx, "add", in)
			results <- err
		}()
	}
	return results
}

func greedyCaller(p *path) {
	id := p.room()
	ada := p.join(p.name("ada"), id)
	p.add(ada, 1, input{})
	eve, results := p.dial(p.name("eve")), make(chan error, 60)
	var tabs []session
	for range cap(results) / 2 {
		tabs = append(tabs, eve.session(id, secretOf(id)))
		_, err := tabs[len(tabs)-1].call(p.ctx, "add", input{})
		rig.Must(p, err)
	}
	first := 2 + len(tabs)
	p.add(ada, first, input{}) // so Ada's client is the one that was served last
	for _, tab := range slices.Repeat(tabs, 2) {
		go func() { results <- <-p.flood(tab, 1, input{SleepMS: 150}) }()
	}
	for range 2 { // the other calls arrive meanwhile
		rig.Must(p, <-results)
	}
	if out, err := ada.call(p.ctx, "add", input{}); err != nil || out.N > first+24 {
		p.Fatalf("the other member's call has waited for %d calls: %v", out.N-first-1, err)
	}
}

// exceedRate sends large queries until the node's log names their caller as delayed. Then it checks that another is served.
func (p *path) exceedRate(s session, caller string, other session) {
	results, large := make(chan error, 3), input{Padding: strings.Repeat("x", 600<<10)}
	go func() {
		for range cap(results) {
			_, err := s.query(p.ctx, "count", large)
			results <- err
		}
	}()
	rig.Must(p, until(p.ctx, "the caller is delayed", func() bool {
		sent := len(results)
		log, err := os.ReadFile(p.entry().Log)
		rig.Must(p, err)
		delayed := bytes.Contains(log, []byte(" "+caller+" bytes_per_second="))
		if !delayed && sent == cap(results) {
			p.Fatalf("%s was not delayed: %v", caller, <-results)
		}
		return delayed
	}))
	p.add(other, 1, input{})
}

func largeRequests(p *path) {
	id := p.room()
	p.exceedRate(p.join(p.name("eve"), id), "identity="+p.name("eve"), p.join(p.name("ada"), id))
}

func (p *path) address(host int) string {
	return fmt.Sprintf("10.%d.%d.%d", p.number/256, p.number%256, host)
}

func anonymous(p *path) {
	if !p.driver.usesWeb {
		p.limit = "A Go client without an identity counts as a program that works for many users, and has no rate. Give Go clients identities to limit them."
		return
	}
	id := p.room()
	p.exceedRate(p.joinFrom(p.address(1), id), "address="+p.address(1), p.joinFrom(p.address(2), id))
}

func manyRequests(p *path) {
	id := p.room()
	results := p.flood(p.join(p.name("eve"), id), 300, input{SleepMS: 200})
	// An attached client keeps the calls beyond its window to itself. Plain HTTP cannot, so the node refuses them.
	err := <-results
	for answered := 1; p.driver.name == "HTTP" && codeOf(err) != "too_many"; answered++ {
		rig.Must(p, err)
		if answered == 44 {
			p.Fatal("the node holds more than 256 requests of one user")
		}
		err = <-results
	}
	if codeOf(err) != "too_many" {
		rig.Must(p, err)
	}
	_, err = p.join(p.name("ada"), id).call(p.ctx, "add", input{})
	rig.Must(p, err)
}

func manyReplies(p *path) {
	id := p.room()
	join := func(host int) session {
		if p.driver.usesWeb {
			return p.joinFrom(p.address(host), id)
		}
		return p.join("", id)
	}
	eve, n := join(1), 0
	for ; n < 32; n++ {
		_, err := eve.call(p.ctx, "add", input{ReplyBytes: 64 << 10})
		if p.driver.name == "HTTP" && codeOf(err) == "too_many_keys" {
			p.limit = "Plain HTTP cannot tell the node that a reply has arrived, so each reply is kept for ten minutes. After 1 MiB the page's own address gets `too_many_keys`. Other addresses are served."
			break
		}
		rig.Must(p, err)
	}
	p.add(join(2), n+1, input{})
}

func crash(p *path) {
	c, id := p.cluster, p.room()
	ada := p.joinWithSpare(p.name("ada"), id)
	f, n := p.follow(p.joinWithSpare(p.name("max"), id), ada)
	p.together(func() error { return nil })
	results := p.flood(ada, 5, input{SleepMS: 100})
	rig.Must(p, <-results)
	p.together(func() error {
		p.atEnd(c.startNodes)
		c.kill(c.owner)
		return nil
	})
	for range 4 {
		rig.Must(p, <-results)
	}
	p.add(ada, n+6, input{})
	p.checkCount(p.driver.dial(p.T, c, login{addr: c.peer.User}).session(id, secretOf(id)), n+6)
	f.expectUpTo(n + 6)
	p.together(func() error {
		return until(p.ctx, "the report has the failover", func() bool {
			r, err := ask(p.ctx, c, func(a *admin.Client) (admin.Report, error) {
				return a.Report(p.ctx, admin.ReportRequest{SinceUS: time.Hour.Microseconds()})
			})
			return err == nil && slices.ContainsFunc(r.Failovers, func(f admin.FailoverReport) bool { return f.Node == c.owner.Name })
		})
	})
}

func retry(p *path) {
	c, id := p.cluster, p.room()
	ada := p.joinWithSpare(p.name("ada"), id)
	p.add(ada, 1, input{})
	p.together(func() error { return nil })
	results := p.flood(ada, 3, input{SleepMS: 500})
	rig.Must(p, <-results) // the next call runs
	p.together(func() error {
		p.atEnd(func(ctx context.Context) error {
			return errors.Join(c.owner.Process.Signal(syscall.SIGCONT), c.startNodes(ctx))
		})
		c.SetUnreachable(c.owner.Name, true)
		return c.owner.Process.Signal(syscall.SIGSTOP)
	})
	rig.Must(p, errors.Join(<-results, <-results))
	p.together(func() error { return errors.Join(c.owner.Process.Signal(syscall.SIGCONT), c.startNodes(p.ctx)) })
	p.add(ada, 5, input{})
	p.checkCount(p.join(p.name("bob"), id), 5)
}

func restore(p *path) {
	c, id := p.cluster, p.room()
	ada := p.join(p.name("ada"), id)
	f, n := p.follow(p.join(p.name("max"), id), ada)
	p.together(func() error { return c.backUp(p.ctx) })
	p.add(ada, n+1, input{})
	f.expectUpTo(n + 1)
	p.together(func() error { return c.restore(p.ctx) })
	bob := p.join(p.name("bob"), id)
	p.checkCount(bob, n)
	for i := 1; i <= 3; i++ {
		p.add(bob, n+i, input{})
	}
	if e, err := f.next(); !e.gap {
		p.checkRefused(fmt.Sprintf("the listener, with %+v,", e), err, "client_gone")
	}
}
