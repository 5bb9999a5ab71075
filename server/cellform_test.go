package server_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// cancelOnText is a log's output. It cancels a context at the first record that contains a text.
type cancelOnText struct {
	text   string
	cancel context.CancelFunc
}

func (w cancelOnText) Write(record []byte) (int, error) {
	if bytes.Contains(record, []byte(w.text)) {
		w.cancel()
	}
	return len(record), nil
}

// expectRefusal starts nodes together, and checks that each fails with text in its error, or logs text while it
// waits. edit may change their configurations.
func (c *testCluster) expectRefusal(t *testing.T, text string, edit func(*server.Config), nodes ...int) {
	t.Helper()
	var wg sync.WaitGroup
	for _, i := range nodes {
		wg.Go(func() {
			ctx, cancel := context.WithCancel(rig.Context(t))
			defer cancel()
			cfg := c.Config(i)
			cfg.Log = slog.New(slog.NewTextHandler(cancelOnText{text, cancel}, nil))
			edit(&cfg)
			n, err := server.Open(ctx, cfg)
			if err == nil {
				_ = n.Close()
			}
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("node %s: got %v, want %q", cfg.Name, err, text)
			}
		})
	}
	wg.Wait()
}

// awaitCellNodes waits until the cells have the given nodes, as the node at index via reports them.
func (c *testCluster) awaitCellNodes(t *testing.T, via int, want string) {
	t.Helper()
	a, err := admin.Dial(rig.Context(t), admin.Config{Addrs: c.Mgmt[via : via+1], PKI: c.PKI})
	rig.Must(t, err)
	defer a.Close()
	rig.Eventually(t, want, func() bool {
		status, _ := a.Cells(rig.Context(t))
		var got []string
		for _, cell := range status.Cells {
			got = append(got, fmt.Sprint(cell.Name, slices.Sorted(slices.Values(cell.Nodes))))
		}
		return strings.Join(got, " ") == want
	})
}

// TestCellsFormAndStayApart runs its steps in order, on one cluster.
func TestCellsFormAndStayApart(t *testing.T) {
	t.Parallel()
	c := startCells(t, 3, nil)
	ctx := rig.Context(t)
	const formed = "first[n1 n2 n3] c1[n4 n5 n6] c2[n7 n8 n9]"
	c.awaitCellNodes(t, 0, formed)
	wipe := func(cfg *server.Config) { cfg.Data = t.TempDir() }
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}

	step("a directory keeps its cell", func(t *testing.T) {
		c.Kill(0, 3)
		c.expectRefusal(t, "belongs to cell first, not c1", func(cfg *server.Config) { cfg.Cell = "c1" }, 0)
		c.expectRefusal(t, "belongs to cell c1, not first", func(cfg *server.Config) { cfg.Cell = "first" }, 3)
	})
	step("nodes of two cells swap their addresses", func(t *testing.T) {
		c.Mgmt[0], c.Mgmt[3] = c.Mgmt[3], c.Mgmt[0]
		c.Edit = func(_ int, cfg *server.Config) { cfg.Cell = "" }
		rig.Must(t, c.Open(0, 3))
		c.Edit = nil
		c.awaitCellNodes(t, 6, formed)
		if v := c.verify(ctx); !v.OK {
			t.Fatalf("%+v", v)
		}
	})
	step("a node's name is unique in the cluster", func(t *testing.T) {
		i := c.Reserve("c1")
		for _, cell := range []string{"c1", "c3"} {
			c.expectRefusal(
				t,
				"belongs to a node of another cell",
				func(cfg *server.Config) { wipe(cfg); cfg.Name, cfg.Cell = "n7", cell },
				i,
			)
		}
	})
	step("a wiped first cell forms no new cluster", func(t *testing.T) {
		c.Kill(0, 1, 2)
		c.expectRefusal(t, "has a cell named first, but no node with that cell's data responds", wipe, 0, 1, 2)
	})
	step("a node joins through another cell while the first is down", func(t *testing.T) {
		c.Edit = func(_ int, cfg *server.Config) { cfg.Join, cfg.Expect = c.Mgmt[6:7], 0 }
		rig.Must(t, c.Open(9))
		c.Edit = nil
		rig.Must(t, c.Open(0, 1, 2))
		c.awaitCellNodes(t, 0, "first[n1 n2 n3] c1[n10 n4 n5 n6] c2[n7 n8 n9]")
	})
	step("a wiped cell does not form again", func(t *testing.T) {
		c.Kill(6, 7, 8)
		c.expectRefusal(t, "has a cell named c2, but no node with that cell's data responds", wipe, 6, 7, 8)
	})
	step("a removed cell's directories are refused, and its name is free", func(t *testing.T) {
		a := c.Admin()
		rig.Must(t, retryUntilFinal(ctx, func() error { return a.RemoveCell(ctx, "c2") }))
		c.awaitCellNodes(t, 3, "first[n1 n2 n3] c1[n10 n4 n5 n6]")
		if err := c.Open(6); baton.CodeOf(err).String() != "id_used" || !strings.Contains(err.Error(), "cell c2 has been removed") {
			t.Fatal(err)
		}
		c.Reserve("c2")
		for _, i := range []int{7, 8} {
			rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, c.Name(i))))
		}
		rig.Must(t, c.Open(7, 8, 10))
		c.expectRefusal(t, "different logs of cell c2", func(*server.Config) {}, 6)
	})
}
