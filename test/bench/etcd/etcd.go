package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// etcdSide is three members of etcd, each this program run once more, with the
// settings that etcd's own program has by default, but for a larger quota.
type etcdSide struct {
	processes
	clientURLs []string
	run        int // numbers the loads, so that their keys differ
}

func (e *etcdSide) name() string { return "etcd" }

func (e *etcdSide) start(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	bin, err := os.Executable()
	if err != nil {
		return err
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		return err
	}
	var cluster []string
	for i := range clusterSize {
		e.clientURLs = append(e.clientURLs, "http://"+localcluster.HostPort(ports[i].User))
		cluster = append(cluster, fmt.Sprintf("m%d=http://%s", i+1, localcluster.HostPort(ports[i].Mgmt)))
	}
	for i := range clusterSize {
		name, peer, _ := strings.Cut(cluster[i], "=")
		args := []string{
			bin, memberArg, "-name", name, "-dir", filepath.Join(dir, name),
			"-client", e.clientURLs[i], "-peer", peer, "-cluster", strings.Join(cluster, ","),
		}
		if _, err := e.Start(filepath.Join(dir, name+".log"), nil, args...); err != nil {
			return err
		}
	}
	return e.awaitReady(ctx, func(ctx context.Context) error {
		_, err := e.leader(ctx)
		return err
	})
}

// dial makes one connection, to one member.
func (e *etcdSide) dial(i int) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{e.clientURLs[i%clusterSize]}, DialTimeout: askTime, Logger: zap.NewNop()})
}

// leader returns which member leads; an error unless all answer and agree.
func (e *etcdSide) leader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	led := -1
	for i, url := range e.clientURLs {
		c, err := e.dial(i)
		if err != nil {
			return 0, err
		}
		st, err := c.Status(ctx, url)
		_ = c.Close()
		switch {
		case err != nil:
			return 0, err
		case st.Leader == 0 || len(st.Errors) > 0:
			return 0, fmt.Errorf("member %d has no leader: %v", i+1, st.Errors)
		case st.Leader == st.Header.GetMemberId():
			led = i
		}
	}
	if led < 0 {
		return 0, errors.New("the leader is not among the members")
	}
	return led, nil
}

func (e *etcdSide) servers(ctx context.Context) ([]server, error) {
	leader, err := e.leader(ctx)
	if err != nil {
		return nil, err
	}
	servers, err := e.processes.servers(ctx)
	return slices.Concat(servers[leader:], servers[:leader]), err
}

func (e *etcdSide) meters() []harness.Meter { return append(e.processes.meters(), e.readLogWrites) }

// readLogWrites reads the members' metrics. A transaction of etcd's table of keys is
// synced too, but no request waits for it; both kinds are counted.
func (e *etcdSide) readLogWrites(ctx context.Context) (harness.Figures, error) {
	var writes uint64
	for _, url := range e.clientURLs {
		text, err := fetch(ctx, url+"/metrics")
		if err != nil {
			return nil, err
		}
		n, err := sumMetrics(
			bytes.NewReader(text),
			"etcd_disk_wal_fsync_duration_seconds_count",
			"etcd_disk_backend_commit_duration_seconds_count",
		)
		if err != nil {
			return nil, err
		}
		writes += n
	}
	return harness.Figures{{Name: "log_writes", Value: float64(writes)}}, nil
}

// sumMetrics adds up the values of metrics without labels.
func sumMetrics(r io.Reader, names ...string) (uint64, error) {
	var sum uint64
	sc := bufio.NewScanner(r)
	for sc.Scan() {
		name, value, _ := strings.Cut(sc.Text(), " ")
		for _, want := range names {
			if name != want {
				continue
			}
			v, err := strconv.ParseFloat(value, 64)
			if err != nil {
				return 0, fmt.Errorf("metric %s: %w", name, err)
			}
			sum += uint64(v)
		}
	}
	return sum, sc.Err()
}

// etcdLoad is clients that share connections, each with a key of its own.
type etcdLoad struct {
	valueBytes int
	conns      []*clientv3.Client
	keys       []string
}

// connect returns a load without keys.
func (e *etcdSide) connect(ctx context.Context, conns, after, valueBytes int) (*etcdLoad, error) {
	first, err := e.leader(ctx)
	if err != nil {
		return nil, err
	}
	l := &etcdLoad{valueBytes: valueBytes}
	for i := range conns {
		c, err := e.dial(first + after + i)
		if err != nil {
			l.close()
			return nil, err
		}
		l.conns = append(l.conns, c)
	}
	return l, nil
}

func (e *etcdSide) load(ctx context.Context, clients, conns, after int, value []byte) (load, error) {
	l, err := e.connect(ctx, conns, after, len(value))
	if err != nil {
		return nil, err
	}
	e.run++
	for i := range clients {
		l.keys = append(l.keys, fmt.Sprintf("bench-%d-%d", e.run, i))
		if err := l.put(ctx, i); err != nil {
			l.close()
			return nil, err
		}
	}
	return l, nil
}

func (l *etcdLoad) do(op string) harness.Operation {
	switch op {
	case opPut:
		return l.put
	case opGet:
		return l.get
	}
	return nil
}

func (l *etcdLoad) put(ctx context.Context, client int) error {
	_, err := l.conns[client%len(l.conns)].Put(ctx, l.keys[client], string(newValue(l.valueBytes)))
	return err
}

func (l *etcdLoad) get(ctx context.Context, client int) error {
	r, err := l.conns[client%len(l.conns)].Get(ctx, l.keys[client])
	if err == nil && (len(r.Kvs) != 1 || len(r.Kvs[0].Value) != l.valueBytes) {
		err = fmt.Errorf("a get found %d keys", len(r.Kvs))
	}
	return err
}

func (l *etcdLoad) close() {
	for _, c := range l.conns {
		_ = c.Close()
	}
}
