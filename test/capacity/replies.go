package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// With -replies, one back end calls its sessions at a steady rate. Each call has an idempotency key, so the nodes keep its
// reply for ten minutes. No call is retried.
const (
	replyBytes     = 2 << 10
	callsPerSecond = 500
	callers        = 50 // each has its own session
)

func (t *trial) startForReplies(ctx context.Context) error {
	if err := t.prepare("replies"); err != nil {
		return err
	}
	t.nodes.EnableWeb()
	t.nodes.AddFlags("--set", "disk-budget=4GiB")
	return t.startNodes(ctx)
}

// callSteadily fails at the first refusal, and if the calls are not done 2 % and five seconds after their time.
func (t *trial) callSteadily(ctx context.Context) error {
	var token string
	err := t.nodes.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "shop"})
		return err
	})
	if err != nil {
		return err
	}
	load, cancel := context.WithTimeout(ctx, t.replies+t.replies/50+5*time.Second)
	defer cancel()
	g, load := errgroup.WithContext(load)
	const period = callers * time.Second / callsPerSecond
	began, urls := time.Now(), t.nodes.WebURLs()
	var served atomic.Int64
	for i := range callers {
		g.Go(func() error {
			transport := &http.Transport{}
			defer transport.CloseIdleConnections()
			url := fmt.Sprintf("%s/v1/sessions/cart%d/calls/reply?open", urls[i%len(urls)], i)
			for due := period * time.Duration(i) / callers; due < t.replies; due += period {
				time.Sleep(due - time.Since(began))
				if err := postCall(load, transport, url, token, fmt.Sprint(int64(due))); err != nil {
					return err
				}
				if n := served.Add(1); n%(60*callsPerSecond) == 0 {
					logf("%d calls; %s", n, t.watch.describe())
				}
			}
			return nil
		})
	}
	err = g.Wait()
	logf("%d calls were served in %s", served.Load(), time.Since(began).Round(time.Second))
	if err != nil {
		return err
	}
	return t.checkRecordsExpired(ctx)
}

func postCall(ctx context.Context, transport *http.Transport, url, token, key string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + token}, "Idempotency-Key": {key}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || len(body) != replyBytes) {
		return fmt.Errorf("%s: %.300s", resp.Status, body)
	}
	return err
}

// checkRecordsExpired fails if the cluster holds more than the replies of the last eleven minutes.
func (t *trial) checkRecordsExpired(ctx context.Context) error {
	st, err := t.nodes.Status(ctx)
	if err != nil {
		return err
	}
	logf("%d MiB of the disk budget are used", st.DiskBudget.Used>>20)
	const most = uint64((wire.RecordLife+time.Minute)/time.Second) * callsPerSecond * (replyBytes + wire.RecordOverheadBytes)
	if st.DiskBudget.Used > most {
		return fmt.Errorf("more than %d MiB: the records do not expire in time", most>>20)
	}
	return nil
}
