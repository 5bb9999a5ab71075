package backup_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func TestRestoresShareRequests(t *testing.T) {
	const sessions = 128
	audit, err := os.Create(filepath.Join(t.TempDir(), "audit"))
	rig.Must(t, err)
	defer audit.Close()
	log := slog.New(slog.NewJSONHandler(audit, nil))
	c := testcluster.Start(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Audit = log }})
	ctx, a := rig.Context(t), c.Admin()
	c.AddCell("second")
	rig.Await(t, "the first cell knows the leader of the second", func() error { return a.BalanceCells(ctx) })
	rig.Eventually(t, "the cells are balanced", func() bool {
		status, err := a.Cells(ctx)
		return err == nil && status.Settled && status.Cell("second").Slots > 0
	})

	var lines strings.Builder
	for i := range sessions {
		fmt.Fprintf(
			&lines,
			`{"id":"cart:%03d","ttl_s":-1,"shared":false,"state_version":0,"data":[{"kind":"key","key":"k","json":%[1]d}]}`+"\n",
			i,
		)
	}
	extract, _, err := restore.ReadLines(strings.NewReader(lines.String()), restore.Defaults{}, func(int) {})
	rig.Must(t, err)
	defer extract.Close()
	restorer := restore.NewRestorer(extract, a, restore.Options{Rate: 1 << 30, Timeout: time.Minute})
	var all sync.WaitGroup
	for s, err := range extract.Sessions() {
		rig.Must(t, err)
		all.Go(func() {
			if out, err := restorer.Restore(ctx, s, s.ID); err != nil || out.Secret == "" {
				t.Errorf("%s has the outcome %+v: %v", s.ID, out, err)
			}
		})
	}
	all.Wait()
	text, err := os.ReadFile(audit.Name())
	rig.Must(t, err)
	if records, ids := strings.Count(
		string(text),
		"/restore/",
	), strings.Count(
		string(text),
		"cart:",
	); records > sessions ||
		ids < 4*sessions {
		t.Errorf("the audit log has %d records with %d ids", records, ids)
	}

	// Each step has its own outcome, and a repeated request has the first outcomes.
	begin := func(id string) admin.RestoreStep {
		return admin.RestoreStep{Begin: &admin.RestoreRequest{ID: id, Nonce: []byte(id), SecretHash: []byte(id), TTLUS: wire.TTLNeverUS}}
	}
	results, err := a.RestoreMany(ctx, []admin.RestoreStep{begin("cart:007"), begin(""), begin("new")})
	rig.Must(t, err)
	codes := []wire.Code{results[0].Code, results[1].Code, results[2].Code}
	if !slices.Equal(codes, []wire.Code{wire.Code_SESSION_EXISTS, wire.Code_BAD_SESSION_ID, wire.Code_OK}) {
		t.Fatalf("the steps have the codes %v", codes)
	}
	end := admin.RestoreStep{End: &admin.RestoreEnd{RestoreRef: results[2].Ref}}
	for range 2 {
		if results, err := a.RestoreMany(ctx, []admin.RestoreStep{begin("cart:007"), end}); err != nil || !results[1].Restored {
			t.Errorf("the end has the results %+v: %v", results, err)
		}
	}
}
