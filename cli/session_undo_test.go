package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// printedUndo returns the only command to undo in the output of a restore, without the program's name.
func printedUndo(t *testing.T, out string) string {
	t.Helper()
	found := regexp.MustCompile(`to undo: \S+ (.*)`).FindAllStringSubmatch(out, -1)
	if len(found) != 1 {
		t.Fatalf("want one command to undo:\n%s", out)
	}
	return found[0][1]
}

// interruptingWriter cancels a command once it has printed a text.
type interruptingWriter struct {
	strings.Builder
	text   string
	cancel func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.text) {
		w.cancel()
	}
	return w.Builder.Write(p)
}

// TestUndoOfAnInterruptedRestore: the undo brings back the replaced sessions, and changes no other.
func TestUndoOfAnInterruptedRestore(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for several uploads")
	}
	s := startShop(t, shopMux())
	s.openCarts(t, 4)
	s.expect(t, exitOK, "snapshot save b.snap")
	s.expect(t, exitOK, "session close "+cartID(0))
	for _, n := range []int{1, 3} {
		s.expect(t, exitOK, "session call "+cartID(n)+" write 7")
	}

	// A client writes until the restore ends its session, also after the restore has checked the backup.
	hot, err := s.client.Resume(t.Context(), cartID(2), shopSecret)
	rig.Must(t, err)
	var acknowledged int64
	var writer sync.WaitGroup
	writer.Go(func() {
		for n, _, err := hot.Incr(t.Context(), "n", 1); err == nil; n, _, err = hot.Incr(t.Context(), "n", 1) {
			acknowledged = n
		}
	})
	replaced := s.export(t, "--prefix "+cartID(1))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &interruptingWriter{text: "restored " + cartID(2), cancel: cancel}
	p := &program{console: console{Stdout: out, Stderr: io.Discard, Env: s.lookupEnv}}
	if code := p.Run(ctx, strings.Fields("session restore --prefix cart: --from b.snap --overwrite")); code != exitFailed {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	writer.Wait()

	// Nothing that happens afterwards belongs to that restore.
	s.expect(t, exitOK, "session call "+cartID(3)+" write 8")
	s.expect(t, exitOK, "session restore "+cartID(0)+" --from b.snap --overwrite --no-undo")
	s.expect(t, exitOK, "snapshot base")
	want := s.export(t, "")
	maps.Copy(want, replaced)
	want[cartID(2)] = slices.Insert(writtenToCart(2), 1, storedValue{"key", "", "n", fmt.Sprint(acknowledged)})

	undo := printedUndo(t, out.String())
	s.expect(t, exitUsage, undo+" --prefix cart:")
	s.expect(t, exitRefused, undo+" --from-cluster 0123456789abcdef", "was made in cluster")
	s.expect(t, exitOK, undo, "restored 2 of 2", "to undo")
	if got := s.export(t, ""); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	s.expect(t, exitOK, "session get "+cartID(3)+" last", "8")
	_, err = s.client.Resume(t.Context(), cartID(3), shopSecret)
	rig.Must(t, err)
}

// TestExportAndUndoWithCells exports in the middle of a handoff, and then undoes a restore in both cells.
func TestExportAndUndoWithCells(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two cells")
	}
	const carts, held = 40, 6
	mux, holding, release := shopMux(), make(chan struct{}, 10*held), make(chan struct{})
	mux.Handle("hold", func(*handlers.Tx, []byte) ([]byte, error) {
		holding <- struct{}{}
		<-release
		return nil, nil
	})
	s := startShop(t, mux)
	s.openCarts(t, carts)
	other := newMachine(t)
	other["BATON_JOIN_TOKEN"] = strings.TrimSpace(s.expect(t, exitOK, "token create --role join").stdout)
	out, _ := other.startWith(
		t,
		mux,
		slices.Concat(shopFlags(t), strings.Fields("--name b1 --cell b --bootstrap-expect 1 --join "+s.addr))...)
	nextField(t, out, "mgmt_addr")

	// Sessions whose handlers do not return keep the handoff from ending.
	var calls sync.WaitGroup
	endHold := sync.OnceFunc(func() { close(release) })
	defer calls.Wait()
	defer endHold()
	for n := range held {
		calls.Go(func() { _ = s.open(t.Context(), fmt.Sprint("held:", n), "hold", nil) })
		<-holding
	}
	calls.Go(func() { runBaton(s.machine, "", "cells", "balance") })
	s.await(t, "session list --cell b", "cart:")
	closed := decodeLines[admin.SessionInfo](t, s.expect(t, exitOK, "session list --cell b --prefix cart: --json"))[0].ID
	s.expect(t, exitOK, "session close "+closed)
	want := map[string][]storedValue{}
	for n := range carts {
		want[cartID(n)] = writtenToCart(n)
	}
	delete(want, closed)
	s.await(t, "snapshot save b.snap")
	if got := s.export(t, "--prefix cart: --from b.snap"); !reflect.DeepEqual(got, want) {
		t.Errorf("during the handoff, without %s: %q", closed, slices.Sorted(maps.Keys(got)))
	}
	t.Log(s.expect(t, exitOK, "cells").stdout)
	endHold()
	calls.Wait()
	s.await(t, "cells balance")

	for id := range want {
		s.expect(t, exitOK, "session call "+id+" write 7")
	}
	s.await(t, "status", "no write is waiting")
	want = s.export(t, "--prefix cart:")
	restored := s.expect(t, exitOK, "session restore --prefix cart: --from b.snap --overwrite", "b=", "first=")
	s.expect(t, exitOK, printedUndo(t, restored.stdout), fmt.Sprintf("restored %d of %[1]d", carts-1))
	if got := s.export(t, "--prefix cart:"); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	sizes := decodeLines[sizeReport](t, s.expect(t, exitOK, "session list --sizes --prefix cart: --json"))[0]
	if sizes.Total.Sessions != carts-1 {
		t.Errorf("sizes: %+v", sizes)
	}
}
