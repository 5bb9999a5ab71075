package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
)

// cellLabelPattern matches the label "cell" where it is a metric's only or first label.
var cellLabelPattern = regexp.MustCompile(`\{cell="[^"]*"\}|(\{)cell="[^"]*",`)

// The values of a nodeSample beside the node's metrics. They are 0 except on Linux.
const (
	counterCPU  = "cpu"          // milliseconds of processor time
	counterSent = "sent"         // bytes sent on the open TCP connections; needs the program ss
	counterDisk = "write_bytes:" // as in /proc/PID/io
	gaugeMemory = "VmRSS:"       // as in /proc/PID/status, in KiB
)

// nodeProbe is a node and the address of its HTTP port.
type nodeProbe struct {
	*localcluster.Node
	http string
}

// nodeSample holds a node's metrics and the counters of its process at one moment.
type nodeSample struct {
	at     time.Time
	values map[string]float64
}

// socketPattern matches the process and the bytes sent of a connection in the output of `ss -tinpH`.
var socketPattern = regexp.MustCompile(`pid=(\d+),.*\n.*\bbytes_sent:(\d+)`)

func sampleNodes(ctx context.Context, probes []nodeProbe) (samples []nodeSample, err error) {
	sockets, _ := exec.CommandContext(ctx, "ss", "-tinpH", "state", "established").Output()
	sent := map[string]float64{}
	for _, m := range socketPattern.FindAllStringSubmatch(string(sockets), -1) {
		n, _ := strconv.ParseFloat(m[2], 64)
		sent[m[1]] += n
	}
	for _, p := range probes {
		text, err := p.fetchMetrics(ctx)
		if err != nil {
			return nil, fmt.Errorf("the metrics of node %s: %w", p.Name, err)
		}
		pid := strconv.Itoa(p.Process.PID())
		for _, file := range []string{"io", "status"} {
			more, _ := os.ReadFile("/proc/" + pid + "/" + file)
			text = append(text, more...)
		}
		values := map[string]float64{counterCPU: float64(p.Process.CPU().Milliseconds()), counterSent: sent[pid]}
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) >= 2 {
				values[cellLabelPattern.ReplaceAllString(fields[0], "$1")], _ = strconv.ParseFloat(fields[1], 64)
			}
		}
		if _, ok := values["baton_log_bytes_total"]; !ok {
			return nil, fmt.Errorf("the metrics of node %s lack baton_log_bytes_total", p.Name)
		}
		samples = append(samples, nodeSample{time.Now(), values})
	}
	return samples, nil
}

func (p nodeProbe) fetchMetrics(ctx context.Context) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.http+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	req.Close = true // an open connection would count towards counterSent
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}
