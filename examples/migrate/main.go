// Command migrate runs three nodes in one process, opens a session and moves it
// from node to node while a client calls it continuously. The application's
// in-memory state moves too: here, how many calls each owner has served.
//
//	migrate [MOVES]
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
)

const host = "127.0.0.1"

func main() {
	moves := 6
	if len(os.Args) > 1 {
		n, err := strconv.Atoi(os.Args[1])
		if err != nil || n < 1 {
			log.Fatal("usage: migrate [MOVES]")
		}
		moves = n
	}
	dir, err := os.MkdirTemp("", "migrate-")
	if err != nil {
		log.Fatal(err)
	}
	err = run(dir, moves)
	_ = os.RemoveAll(dir)
	if err != nil {
		log.Fatal(err)
	}
}

func run(dir string, moves int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	nodes, users, err := openNodes(ctx, dir)
	defer func() {
		for _, n := range nodes {
			if n != nil {
				_ = n.Close()
			}
		}
	}()
	if err != nil {
		return err
	}
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: users, PKI: filepath.Join(dir, "pki")})
	if err != nil {
		return err
	}
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{ID: "traveller"})
	if err != nil {
		return err
	}
	s.OnMove(func(m baton.Move) {
		fmt.Printf(
			"moved from %s to %s, epoch %d, paused %v, gap %v\n",
			m.From.Name,
			m.To.Name,
			m.Epoch,
			m.Pause.Round(time.Microsecond),
			m.Gap,
		)
	})

	stop, ended := make(chan struct{}), make(chan error, 1)
	var calls int
	go func() {
		var err error
		calls, err = callUntilStopped(ctx, s, stop)
		ended <- err
	}()
	for range moves {
		// Any node can request a move; the cluster chooses the target.
		if _, err := nodes[0].Migrate(ctx, s.ID(), ""); err != nil {
			return err
		}
	}
	close(stop)
	if err := <-ended; err != nil {
		return err
	}
	fmt.Printf("%d moves, %d calls, each applied once and counted by one owner after the other\n", moves, calls)
	return s.Close(ctx)
}

// callUntilStopped calls the session until stop is closed, and checks that neither
// committed state nor in-memory state is lost.
func callUntilStopped(ctx context.Context, s *baton.Session, stop chan struct{}) (int, error) {
	for n := 1; ; n++ {
		r, err := s.Call(ctx, "step", nil)
		if err != nil {
			return n, err
		}
		if want := fmt.Sprintf("%d committed, %d in memory", n, n); string(r.Payload) != want {
			return n, fmt.Errorf("%s answered %q, want %q", r.Node, r.Payload, want)
		}
		select {
		case <-stop:
			return n, nil
		default:
		}
	}
}

// tally is the application's in-memory state of a session.
type tally struct {
	Calls int
	Seq   uint64 // of the call counted last
}

// newMux counts calls twice: in the session's replicated state, and in
// memory. The in-memory count moves with the session.
func newMux() *server.Mux {
	var mu sync.Mutex
	served := map[string]tally{}
	mux := server.KV()
	mux.Handle("step", func(tx *server.Tx, _ []byte) ([]byte, error) {
		n, err := tx.Incr("steps", 1)
		if err != nil {
			return nil, err
		}
		mu.Lock()
		defer mu.Unlock()
		f := tx.Fence()
		t := served[f.Session]
		if f.Seq > t.Seq { // a handler may run again for a call that was not committed
			t = tally{t.Calls + 1, f.Seq}
			served[f.Session] = t
		}
		return fmt.Appendf(nil, "%d committed, %d in memory", n, t.Calls), nil
	})
	server.HandleLiveState(mux, server.LiveHooks[tally]{
		Freeze: func(session string, _ server.Fence) (tally, error) {
			mu.Lock()
			defer mu.Unlock()
			t := served[session]
			delete(served, session)
			return t, nil
		},
		Resume: func(session string, _ uint64, t tally, ok bool) {
			mu.Lock()
			defer mu.Unlock()
			delete(served, session)
			if ok {
				served[session] = t
			}
		},
	})
	return mux
}

// openNodes starts three nodes on free ports.
func openNodes(ctx context.Context, dir string) (nodes []*server.Node, users []string, err error) {
	const size = 3
	certs := filepath.Join(dir, "pki")
	if err := pki.Init(certs); err != nil {
		return nil, nil, err
	}
	var mgmt []string
	for i := range size {
		if err := pki.Issue(certs, fmt.Sprintf("n%d", i+1), []string{host}); err != nil {
			return nil, nil, err
		}
		users, mgmt = append(users, freeAddr()), append(mgmt, freeAddr())
	}
	nodes = make([]*server.Node, size)
	faults := make(chan error, size)
	for i := range nodes {
		go func() {
			var err error
			name := fmt.Sprintf("n%d", i+1)
			nodes[i], err = server.Open(ctx, server.Config{
				Name: name, Data: filepath.Join(dir, name), PKI: certs, UserAddr: users[i], MgmtAddr: mgmt[i],
				Join: mgmt, Expect: size, Profile: "local", Mux: newMux(), Authorize: server.Anyone,
			})
			faults <- err
		}()
	}
	for range nodes {
		err = errors.Join(err, <-faults)
	}
	return nodes, users, err
}

// port is the last port that freeAddr has tried. It is below the ephemeral
// range, so that no outgoing connection takes it before the node binds it.
var port = 5000 + rand.IntN(4000)

// freeAddr returns a new address that is currently free for TCP and UDP.
func freeAddr() string {
	for {
		port++
		addr := fmt.Sprint(host, ":", port)
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		p, err := net.ListenPacket("udp", addr)
		_ = l.Close()
		if err == nil {
			_ = p.Close()
			return addr
		}
	}
}
