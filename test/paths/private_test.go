package paths

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// handleWhisper counts like add, but pushes the sum only to a member, or without one to the caller's tab. It returns the caller's tab.
func handleWhisper(tx *handlers.Tx, payload []byte) ([]byte, error) {
	var in input
	if err := json.Unmarshal(payload, &in); err != nil {
		return nil, err
	}
	caller, _ := tx.Member()
	to := in.User
	if to == "" {
		to = caller.Tab
	}
	n, err := tx.Incr("n", 1)
	for range max(in.Pushes, 1) {
		err = errors.Join(err, counted.Push(tx.To(to), int(n)))
	}
	return fmt.Appendf(nil, `{"n":%d,"tab":%q}`, n, caller.Tab), err
}

func (p *path) whisper(s session, in input) output {
	p.Helper()
	out, err := s.call(p.ctx, "whisper", in)
	rig.Must(p, err)
	return out
}

// expect checks that the next events are exactly some pushes.
func (f *feed) expect(who string, pushes ...int) {
	f.p.Helper()
	for _, n := range pushes {
		if e, err := f.next(); err != nil || e != (event{n: n}) {
			f.p.Fatalf("%s has got %+v, %v; want the push %d", who, e, err, n)
		}
	}
}

func privatePushes(p *path) {
	id := p.room()
	ada, guest := p.join(p.name("ada"), id), p.join("", id)
	p.whisper(ada, input{User: "nobody"})
	guestsTab := p.whisper(guest, input{User: "nobody"}).Tab

	var feeds []*feed
	var n int
	for _, s := range []session{ada, p.join(p.name("ada"), id), guest, p.join(p.name("eve"), id), p.join(guestsTab, id), p.join("", id)} {
		f, count := p.follow(s, ada)
		feeds, n = append(feeds, f), count
	}
	for _, f := range feeds {
		f.expectUpTo(n)
	}
	for _, to := range []*localcluster.Node{p.cluster.peer, p.cluster.owner} {
		p.whisper(ada, input{User: "nobody", Pushes: wire.OutboxMax})
		p.whisper(ada, input{User: "nobody", Pushes: wire.OutboxMax})
		user, tab := p.whisper(guest, input{User: p.name("ada")}).N, p.whisper(ada, input{}).N
		p.move(id, to)
		anonymous := p.whisper(guest, input{}).N
		all := anonymous + 1
		p.add(ada, all, input{})
		feeds[0].expect("the user's calling tab", user, tab, all)
		feeds[1].expect("the user's other tab", user, all)
		feeds[2].expect("the anonymous tab", anonymous, all)
		feeds[3].expect("another user", all)
		feeds[4].expect("a user who is named like the anonymous tab", all)
		feeds[5].expect("another anonymous tab", all)
	}
}
