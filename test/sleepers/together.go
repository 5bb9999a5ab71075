package sleepers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	"github.com/baton-cluster/baton/backend"
)

// savesAtOnce is the number of saves that a back end begins at the same moment, so that they share a message on its socket.
const savesAtOnce = 6

// neighbour is a login that is saved together with others. It is zero if its next save must create it.
type neighbour struct{ id, cookie, value string }

// RunTogether saves logins in groups until ctx ends. Each group mixes saves that must succeed with some that must not, and each
// save must get its own outcome. Most saves rotate their cookie, so one that took effect twice would be refused.
func (l *Load) RunTogether(ctx context.Context, rng *rand.Rand) {
	var neighbours [savesAtOnce]neighbour
	for round := 0; ctx.Err() == nil; round++ {
		logins := l.logins(rng)
		var saves sync.WaitGroup
		for i := range neighbours {
			rng := fork(rng)
			saves.Go(func() { l.saveNeighbour(ctx, rng, logins, &neighbours[i], strconv.Itoa(round)) })
		}
		saves.Wait()
		l.loadNeighbour(ctx, rng, &neighbours[rng.IntN(savesAtOnce)])
		l.Pause(ctx, rng, 0.5)
	}
}

func (l *Load) saveNeighbour(ctx context.Context, rng *rand.Rand, logins *backend.Logins, n *neighbour, value string) {
	const user = "neighbour"
	save, want := backend.Save{Cookie: n.cookie, LoadedUser: user, User: user, Value: []byte(value)}, backend.Done
	switch fresh, kind := fmt.Sprintf("%s-%x", user, rng.Uint64()), rng.IntN(5); {
	case n.cookie == "":
		save.LoadedUser, save.NewCookie = "", fresh
	case kind == 0:
		save.Cookie, want = backend.RotatedCookie(n.id), backend.Refused
	case kind == 1:
		save.Cookie, want = fresh, backend.Ended
	default:
		save.NewCookie = backend.RotatedCookie(n.id)
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	switch id, outcome, err := logins.Save(ctx, save); {
	case err != nil:
		*n = neighbour{} // a copy may still take effect
	case outcome != want:
		l.Complain("login", n.id, fmt.Sprintf("one of several saves has the outcome %q, want %q", outcome, want))
		*n = neighbour{}
	case outcome == backend.Done:
		*n = neighbour{id, save.NewCookie, value}
		l.SavesTogether.Add(1)
	}
}

func (l *Load) loadNeighbour(ctx context.Context, rng *rand.Rand, n *neighbour) {
	if n.cookie == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if login, err := l.logins(rng).Load(ctx, n.cookie); err == nil && (login == nil || string(login.Value) != n.value) {
		l.Complain("login", n.id, fmt.Sprintf("one of several saves has stored %s, but a load got %v", n.value, login))
	}
}
