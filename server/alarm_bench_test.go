package server_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/node/supervise"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// envAlarmSpan is over how long BenchmarkAlarms sets its alarms; default: a minute.
const envAlarmSpan = "BATON_ALARM_SPAN"

// setTime is how long it may take to set the alarms of one session, on a busy machine.
const setTime = 40 * time.Millisecond

// outageEvery is how often a node is closed or drained while alarms are due.
const outageEvery = 30 * time.Second

// restartAfter is how long it is away: the others elect meanwhile if it led.
const restartAfter = 2 * time.Second

// BenchmarkAlarms sets b.N alarms, 50 for each session, all without a client, while one node
// after the other is lost, as a process with a supervisor is, or drained, and opened again.
// It reports how late the handlers run, how many run early, and how many take effect more or
// less than once. 100,000 in ten minutes:
//
//	BATON_ALARM_SPAN=10m go test -run '^$' -bench Alarms -benchtime 100000x -timeout 20m ./server
func BenchmarkAlarms(b *testing.B) {
	if b.N == 1 {
		return // go test tries that first
	}
	span := time.Minute
	if d, err := time.ParseDuration(os.Getenv(envAlarmSpan)); err == nil {
		span = d
	}
	var mu sync.Mutex
	late := make([]time.Duration, 0, b.N)
	var held notices
	c := startCluster(b, testcluster.Options{Edit: held.edit, Mux: func() *handlers.Mux {
		mux := handlers.KV()
		mux.Handle("set", func(tx *handlers.Tx, p []byte) ([]byte, error) {
			n, first, every := 0, int64(0), int64(0)
			if _, err := fmt.Sscan(string(p), &n, &first, &every); err != nil {
				return nil, err
			}
			for i := range n {
				at := time.Unix(0, first+int64(i)*every)
				if err := tx.SetAlarm(fmt.Sprint(i), at, strconv.AppendInt(nil, at.UnixNano(), 10)); err != nil {
					return nil, err
				}
			}
			return nil, nil
		})
		mux.OnAlarm(func(tx *handlers.Tx, _ string, payload []byte) error {
			due, err := strconv.ParseInt(string(payload), 10, 64)
			if err != nil {
				return err
			}
			mu.Lock()
			late = append(late, time.Since(time.Unix(0, due)))
			mu.Unlock()
			_, err = tx.Incr("ran", 1)
			return err
		})
		return mux
	}})
	ctx, cancel := context.WithTimeout(context.Background(), 2*span+time.Duration(rig.DefaultTimeout))
	defer cancel()
	const each = 50
	sessions := (b.N + each - 1) / each
	start := time.Now().Add(10*time.Second + time.Duration(sessions)*setTime)
	all := make([]*baton.Session, sessions)
	client := c.Client()
	var setting errgroup.Group
	setting.SetLimit(16)
	for i := range all {
		setting.Go(func() error {
			s, err := client.Open(ctx, baton.OpenOptions{})
			if err != nil {
				return err
			}
			all[i] = s
			first := start.Add(time.Duration(i) * span / time.Duration(each*sessions))
			alarms := fmt.Append(nil, min(each, b.N-i*each), " ", first.UnixNano(), " ", int64(span/each))
			if _, err = s.Call(ctx, "set", alarms); err != nil {
				return err
			}
			return s.Detach(ctx)
		})
	}
	rig.Must(b, setting.Wait())
	if left := time.Until(start); left < 0 {
		b.Fatalf("the alarms were set %v too late", -left)
	}
	b.ResetTimer()
	for i := 0; ; i++ {
		at := start.Add(outageEvery/2 + time.Duration(i)*outageEvery)
		if at.After(start.Add(span)) {
			break
		}
		time.Sleep(time.Until(at))
		n := i % len(c.Nodes)
		if i%2 == 0 {
			rig.Must(b, c.Nodes[n].Close())
			supervise.Notice(held.of(n)).Deliver() // as its supervisor would
		} else {
			rig.Must(b, c.Nodes[n].Shutdown(ctx))
		}
		time.Sleep(restartAfter)
		rig.Must(b, c.Open(n))
	}
	time.Sleep(time.Until(start.Add(span + 5*time.Second)))
	wrong := 0
	for i, s := range all {
		back, err := client.Resume(ctx, s.ID(), s.Secret())
		rig.Must(b, err)
		v, err := back.Get(ctx, "ran")
		rig.Must(b, err)
		if want := min(each, b.N-i*each); string(v.Value) != fmt.Sprint(want) {
			wrong++
			b.Logf("session %d: %s alarms of %d took effect", i, v.Value, want)
		}
		rig.Must(b, back.Detach(ctx))
	}
	mu.Lock()
	defer mu.Unlock()
	slices.Sort(late)
	early, _ := slices.BinarySearch(late, 0)
	b.ReportMetric(float64(wrong), "wrong")
	b.ReportMetric(float64(early), "early")
	b.ReportMetric(float64(len(late)-b.N), "ran-again")
	b.ReportMetric(float64(late[len(late)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(late[len(late)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(float64(late[len(late)-1].Microseconds())/1000, "max-ms")
}
