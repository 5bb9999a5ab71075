package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"

	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// idleVariable is the environment variable that makes this program serve as an idleProcess. Its value is an idlePlan in JSON.
const idleVariable = "BATON_LOST_IDLE"

// idleProcess runs the idle clients of one cluster in a process of their own. Otherwise, when one cluster sends its clients
// away, their retries would take the processor time of the other cluster's clients.
//
// The process opens its clients, and then answers each request of one byte with a line of JSON.
type idleProcess struct {
	cmd       *exec.Cmd
	requests  io.Writer
	responses *json.Decoder
}

// The requests to an idleProcess.
const (
	requestReset   = 'r'
	requestFigures = 'f'
)

// start returns when the clients are attached.
func (p *idleProcess) start(ctx context.Context, cluster *nodes.Cluster) error {
	plan := idlePlan{Sessions: *idleCount, Sockets: *idleSockets, PKI: cluster.PKI}
	for _, n := range cluster.Nodes {
		plan.Names = append(plan.Names, n.Name)
		plan.Addrs = append(plan.Addrs, n.User)
	}
	encoded, err := json.Marshal(plan)
	if err != nil {
		return err
	}
	p.cmd = exec.CommandContext(ctx, "/proc/self/exe")
	p.cmd.Env = append(os.Environ(), idleVariable+"="+string(encoded))
	p.cmd.Stderr = os.Stderr
	stdin, inErr := p.cmd.StdinPipe()
	stdout, outErr := p.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	p.requests = stdin
	p.responses = json.NewDecoder(stdout)
	if err := p.cmd.Start(); err != nil {
		return err
	}
	_, err = p.send(requestReset)
	return err
}

// send sends a request, and returns the figures of its response.
func (p *idleProcess) send(request byte) (figures harness.Figures, err error) {
	if _, err := p.requests.Write([]byte{request}); err != nil {
		return nil, err
	}
	err = p.responses.Decode(&figures)
	return figures, err
}

func (p *idleProcess) close() {
	if p.cmd != nil && p.cmd.Process != nil {
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait() // it reports the kill
	}
}

// serveIdleProcess is the other side of an idleProcess. It returns when its standard input ends.
func serveIdleProcess(ctx context.Context, encodedPlan string) error {
	var plan idlePlan
	if err := json.Unmarshal([]byte(encodedPlan), &plan); err != nil {
		return err
	}
	var clients idleClients
	if err := clients.open(ctx, plan); err != nil {
		return err
	}
	for request := make([]byte, 1); ; {
		if _, err := os.Stdin.Read(request); err != nil {
			return nil
		}
		var figures harness.Figures
		if request[0] == requestFigures {
			figures = clients.figures(ctx)
		} else {
			clients.resetCounts()
		}
		if err := json.NewEncoder(os.Stdout).Encode(figures); err != nil {
			return err
		}
	}
}
