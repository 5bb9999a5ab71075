// Command workers shows a stream of tokens that outlives the workers that send it. "make example-workers" runs it.
//
//	workers PROGRAM
//
// It starts three voters and three workers that do not vote, as processes of PROGRAM, which is a build of cmd/node. The
// director, which runs on the voters' leader, gives a session to a worker. A client then asks for three answers on one
// stream. In the middle of each answer, the worker that sends it is drained, cut off, or killed.
//
// The exit code is 0 only if the text arrives whole, and each token is billed once.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// timeout ends the example, whatever happens to the cluster.
const timeout = 2 * time.Minute

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: workers PROGRAM, where PROGRAM is a build of cmd/node")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1])
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted; all nodes were stopped")
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "workers:", err)
		os.Exit(1)
	}
}

// example holds the cluster, the client's side of the session, and the output.
type example struct {
	cluster      *localcluster.Cluster
	session      *baton.Session
	conversation *demo.Conversation
	out          *demo.Transcript
}

func run(ctx context.Context, program string) error {
	if !localcluster.CanPartition {
		return errors.New("this example needs Linux, where each node can have a loopback address of its own")
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cluster, err := localcluster.NewWithProxies(program, 3)
	if err != nil {
		return err
	}
	defer cluster.Close()
	e := &example{cluster: cluster, out: demo.NewTranscript(os.Stdout)}
	defer e.out.EndLine()
	if err := e.startNodes(ctx); err != nil {
		return err
	}

	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: cluster.UserAddrs(0), PKI: cluster.PKI})
	if err != nil {
		return err
	}
	defer client.Close()
	if err := e.openStream(ctx, client); err != nil {
		return err
	}

	faults := []fault{
		{inject: e.drain, repair: e.undrain},
		{inject: e.cutOff, repair: e.heal},
		{inject: e.kill, repair: e.restart},
	}
	for i, f := range faults {
		if err := e.askWithFault(ctx, demo.Prompts[i], f); err != nil {
			return err
		}
	}

	result, err := e.conversation.Close(ctx)
	if err != nil {
		return err
	}
	e.out.PrintLine("OK", "the text is whole: %d tokens arrived once and in order, and %d were billed", result.Received, result.Billed)
	return nil
}

// openStream opens a session, which the director gives to a worker, and a stream in that session.
func (e *example) openStream(ctx context.Context, client *baton.Client) error {
	id, err := e.chooseSessionID(ctx)
	if err != nil {
		return err
	}
	if e.session, err = client.Open(ctx, baton.OpenOptions{ID: id, Node: "w1"}); err != nil {
		return err
	}
	e.out.PrintLine("open", "one stream to the session %s, which %s owns", id, e.session.Owner().Name)
	e.conversation, err = demo.OpenConversation(ctx, e.session)
	return err
}

// askWithFault prints the answer to a prompt, and injects a fault at its worker. After the answer it brings that worker back.
func (e *example) askWithFault(ctx context.Context, prompt string, f fault) error {
	var victim *localcluster.Node
	err := e.conversation.AskWithFault(ctx, prompt, e.out, func(worker string) error {
		victim = e.cluster.Node(worker)
		if owner := e.session.Owner().Name; owner != worker || !victim.NonVoter {
			return fmt.Errorf("%s sends the tokens and %s owns the session, but one worker should do both", worker, owner)
		}
		return f.inject(ctx, victim)
	})
	if err != nil {
		return err
	}
	if e.session.Owner().Name == victim.Name {
		return fmt.Errorf("the answer has ended, and %s still owns the session", victim.Name)
	}
	if err := f.repair(ctx, victim); err != nil {
		return err
	}
	if err := e.cluster.WaitHealthy(ctx, localcluster.FormTimeout); err != nil {
		return err
	}
	e.out.PrintLine("back", "%s accepts sessions again; %s owns the session", victim.Name, e.session.Owner().Name)
	return nil
}
