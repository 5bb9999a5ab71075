// Command answer shows an answer that goes on while its reader is away, as that of a
// language model does when a phone is put into a pocket. It starts three nodes, asks a
// question and reads the first tokens. Then the reader disappears, and the node that writes
// the answer is killed. When the reader returns, it continues at the next token.
//
//	answer [TIME-AWAY]
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
)

const (
	host  = "127.0.0.1"
	nodes = 3
)

func main() {
	ctx := context.Background()
	if len(os.Args) == 6 && os.Args[1] == "node" {
		log.SetFlags(0)
		if err := runNode(ctx, os.Args[2], os.Args[3], strings.Split(os.Args[4], ","), os.Args[5]); err != nil {
			log.Fatal(err)
		}
		return
	}
	away := 30 * time.Second
	if len(os.Args) > 1 {
		var err error
		if away, err = time.ParseDuration(os.Args[1]); err != nil {
			log.Fatal("usage: answer [TIME-AWAY], for example: answer 10s")
		}
	}
	dir, err := os.MkdirTemp("", "answer-")
	if err != nil {
		log.Fatal(err)
	}
	err = run(ctx, dir, away)
	_ = os.RemoveAll(dir)
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir string, away time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, away+2*time.Minute)
	defer cancel()
	users, processes, err := startNodes(dir)
	defer func() {
		for _, p := range processes {
			_ = p.Process.Kill()
			_ = p.Wait()
		}
	}()
	if err != nil {
		return err
	}
	config := baton.ClientConfig{Addrs: users, PKI: filepath.Join(dir, "pki")}
	reader, err := baton.Dial(ctx, config)
	if err != nil {
		return err
	}
	defer reader.Close()
	session, err := reader.Open(ctx, baton.OpenOptions{})
	if err != nil {
		return err
	}
	reply, err := session.Call(ctx, "ask", []byte("why is the sky blue?"))
	if err != nil {
		return err
	}
	last, err := printTokens(ctx, session, "", 10)
	if err != nil {
		return err
	}

	_ = reader.Close()
	if err := processes[reply.Node].Process.Kill(); err != nil {
		return err
	}
	fmt.Printf("\n[the reader is away for %v, and %s was killed]\n", away, reply.Node)
	time.Sleep(away)

	reader, err = baton.Dial(ctx, config)
	if err != nil {
		return err
	}
	defer reader.Close()
	session, err = reader.Resume(ctx, session.ID(), session.Secret())
	if err != nil {
		return err
	}
	_, err = printTokens(ctx, session, last, 1<<20)
	fmt.Println()
	return err
}

// printTokens prints the tokens after the one at last, until the answer ends or enough have come. It
// returns where to continue.
func printTokens(ctx context.Context, s *baton.Session, last string, enough int) (string, error) {
	news := make(chan struct{}, 1)
	wake := func() {
		select {
		case news <- struct{}{}:
		default:
		}
	}
	s.OnPush(func(baton.Push) { wake() })
	s.OnGap(func(baton.Gap) { wake() })
	for got := 0; ; {
		reply, err := s.Query(ctx, "tokens", []byte(last))
		if err != nil {
			return last, err
		}
		var p part
		if err := json.Unmarshal(reply.Payload, &p); err != nil {
			return last, err
		}
		for _, token := range p.Tokens {
			fmt.Print(token, " ")
		}
		last = p.Last
		if got += len(p.Tokens); p.Done || got >= enough {
			return last, nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return last, ctx.Err()
		}
	}
}

// startNodes starts the nodes, each as a process of this program.
func startNodes(dir string) (users []string, processes map[string]*exec.Cmd, err error) {
	if err := pki.Init(filepath.Join(dir, "pki")); err != nil {
		return nil, nil, err
	}
	var mgmt []string
	for range nodes {
		users, mgmt = append(users, freeAddr()), append(mgmt, freeAddr())
	}
	processes = map[string]*exec.Cmd{}
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		if err := pki.Issue(filepath.Join(dir, "pki"), name, []string{host}); err != nil {
			return nil, processes, err
		}
		// The node's own management address comes first.
		join := append([]string{mgmt[i]}, mgmt...)
		p := exec.Command(os.Args[0], "node", name, users[i], strings.Join(join, ","), dir)
		p.Stderr = os.Stderr
		if _, err := p.StdinPipe(); err != nil { // see runNode
			return nil, processes, err
		}
		if err := p.Start(); err != nil {
			return nil, processes, err
		}
		processes[name] = p
	}
	return users, processes, nil
}

// runNode runs a node until its standard input ends, as it does when the example is killed.
func runNode(ctx context.Context, name, user string, mgmt []string, dir string) error {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	return server.Run(ctx, server.Config{
		Name: name, Data: filepath.Join(dir, name), PKI: filepath.Join(dir, "pki"), UserAddr: user, MgmtAddr: mgmt[0],
		Join: mgmt[1:], Expect: nodes, Profile: "local", Mux: newMux(), Authorize: server.Anyone,
	})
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
