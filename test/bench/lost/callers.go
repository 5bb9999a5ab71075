package main

import (
	"bufio"
	"context"
	"crypto/rand"
	_ "embed"
	"fmt"
	"net/http"
	"os"
	"os/exec"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// writer writes once to a caller's session. The functions that return one open a session at the node owner, for a caller
// that connects to the node entry, and that ends with their context.
type writer func() error

// sessionTTL lets the sessions of earlier losses expire.
const sessionTTL = lossTimeout

//go:embed page.mjs
var pageScript string

func (s *side) nextID() string {
	s.opened++
	return fmt.Sprint("lost-", s.opened)
}

func (s *side) openSession(ctx context.Context, owner, entry *localcluster.Node, noStandby bool) (*baton.Session, error) {
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{entry.User}, PKI: s.cluster.PKI, NoStandby: noStandby})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = client.Close() })
	session, err := client.Open(ctx, baton.OpenOptions{ID: s.nextID(), TTL: sessionTTL, Node: owner.Name})
	if err != nil {
		return nil, err
	}
	return session, s.place(ctx, session.ID(), owner)
}

// place moves a session to owner, unless it is there.
func (s *side) place(ctx context.Context, id string, owner *localcluster.Node) error {
	return s.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		session, err := a.Session(ctx, id)
		if err == nil && session.Owner != owner.Name {
			_, err = a.Migrate(ctx, admin.MigrateRequest{Session: id, To: owner.Name})
		}
		return err
	})
}

func (s *side) openInGo(ctx context.Context, owner, entry *localcluster.Node) (writer, error) {
	session, err := s.openSession(ctx, owner, entry, false)
	return func() error { return nodes.Put(ctx, session, nil) }, err
}

func (s *side) openWithoutStandby(ctx context.Context, owner, entry *localcluster.Node) (writer, error) {
	session, err := s.openSession(ctx, owner, entry, true)
	return func() error { return nodes.Put(ctx, session, nil) }, err
}

func (s *side) openOverHTTP(ctx context.Context, owner, entry *localcluster.Node) (writer, error) {
	session, err := s.openSession(ctx, owner, entry, false)
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{}}
	context.AfterFunc(ctx, client.CloseIdleConnections)
	return func() error {
		header := http.Header{"Authorization": {"Bearer " + s.token}, "Idempotency-Key": {rand.Text()}}
		_, err := counter.SendJSON(
			ctx,
			client,
			http.MethodPost,
			"http://"+entry.User+"/v1/sessions/"+session.ID()+"/keys/count/incr",
			header,
			"{}",
		)
		return err
	}, session.Detach(ctx)
}

// openInPage runs the client that the node serves to pages, under Node.js.
func (s *side) openInPage(ctx context.Context, owner, entry *localcluster.Node) (writer, error) {
	id := s.nextID()
	page := exec.CommandContext(
		ctx,
		"node",
		"--experimental-websocket",
		"--no-warnings",
		"--input-type=module",
		"--eval",
		pageScript,
		"http://"+entry.User,
		id,
	)
	page.Stderr = os.Stderr
	requests, err := page.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := page.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := page.Start(); err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = page.Wait() })
	responses := bufio.NewReader(out)
	write := func() error {
		_, err := fmt.Fprintln(requests)
		if err == nil {
			_, err = responses.ReadString('\n')
		}
		return err
	}
	if err := write(); err != nil {
		return nil, err
	}
	return write, s.place(ctx, id, owner)
}
