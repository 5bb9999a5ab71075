package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
)

// pageTimeout is the timeout of a call whose context has no deadline. It is the SDK's default.
const pageTimeout = 15 * time.Second

var errPagesEnded = errors.New("the process of the pages has ended")

// pages makes calls through the JavaScript client in pages.mjs, which describes the lines that the two exchange.
type pages struct {
	process *exec.Cmd
	input   io.WriteCloser
	ended   chan struct{}
	lastID  atomic.Int64
	pending sync.Map // a channel for the outcome of each call, by its id
}

// startPages returns when the pages have opened their sessions. Their process inherits this process's processor.
func startPages(ctx context.Context, nodes []string, backendToken string) (_ *pages, err error) {
	script := filepath.Join(root(), "test/bench/overload/pages.mjs")
	p := &pages{ended: make(chan struct{})}
	p.process = exec.CommandContext(ctx, "node", script, strconv.Itoa(*users), strconv.Itoa(*sessions))
	p.process.Env = append(os.Environ(), "BATON_NODES="+strings.Join(nodes, ","), "BATON_TOKEN="+backendToken)
	p.process.Stderr = os.Stderr
	if p.input, err = p.process.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := p.process.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.process.Start(); err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(output)
	if !lines.Scan() {
		return nil, errors.Join(errPagesEnded, p.process.Wait())
	}
	go p.deliverOutcomes(lines)
	return p, nil
}

func (p *pages) deliverOutcomes(lines *bufio.Scanner) {
	defer close(p.ended)
	for lines.Scan() {
		id, code, _ := strings.Cut(lines.Text(), " ")
		if outcome, ok := p.pending.LoadAndDelete(id); ok {
			outcome.(chan string) <- code
		}
	}
}

// call calls a method of a session. The page gives up at the deadline of ctx.
func (p *pages) call(ctx context.Context, session int, method string) error {
	timeout := pageTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), 0)
	}
	id := strconv.FormatInt(p.lastID.Add(1), 10)
	outcome := make(chan string, 1)
	p.pending.Store(id, outcome)
	if _, err := fmt.Fprintln(p.input, id, session, method, timeout.Milliseconds()); err != nil {
		return err
	}
	select {
	case <-p.ended:
		return errPagesEnded
	case code := <-outcome:
		switch code {
		case "ok":
			return nil
		case "overloaded":
			return baton.ErrOverloaded
		}
		return fmt.Errorf("a page's call has failed with %s", code)
	}
}

func (p *pages) close() {
	_ = p.input.Close()
	<-p.ended
	_ = p.process.Wait()
}
