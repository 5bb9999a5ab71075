package cli

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// exportAll returns the export of a snapshot.
func (s shop) exportAll(t *testing.T) string {
	s.expect(t, exitOK, "snapshot save all.snap")
	defer os.Remove("all.snap")
	return s.expect(t, exitOK, "export --from all.snap").stdout
}

// importText imports text as the file in.jsonl; see expect.
func (s shop) importText(t *testing.T, text string, code int, flags string, parts ...string) result {
	t.Helper()
	rig.Must(t, os.WriteFile("in.jsonl", []byte(text), 0o600))
	return s.expect(t, code, "import in.jsonl "+flags, parts...)
}

// startImport starts a process that imports the file in.jsonl, and returns it with its output.
func (s shop) startImport(t *testing.T) (*exec.Cmd, io.Reader) {
	self, err := os.Executable()
	rig.Must(t, err)
	cmd := exec.CommandContext(t.Context(), self, "import", "in.jsonl", "--json")
	cmd.Env = append(os.Environ(), runAsBaton+"=1", "BATON_ADDR="+s.addr, "BATON_PKI="+s.machine["BATON_PKI"])
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	return cmd, out
}

// TestImportSurvivesAKill moves the sessions of one cluster to an empty one. Under make test-export they are 100,000, and
// one more is larger than the memory that the import may use.
func TestImportSurvivesAKill(t *testing.T) {
	const limitMiB = 192
	carts, largeItems := 1000, 1 // their secrets overfill a pipe, so the import cannot end before the kill
	if os.Getenv("TEST_EXPORT") != "" {
		carts, largeItems = 100_000, 200
	}
	var want string
	if !t.Run("export", func(t *testing.T) {
		s := startShop(t, shopMux())
		s.openCarts(t, carts)
		item := bytes.Repeat([]byte("x"), 1000<<10)
		rig.Must(t, s.open(t.Context(), cartID(carts/2)+"-large", "append", slices.Repeat([][]byte{item}, largeItems)...))
		want = s.exportAll(t)
	}) {
		return
	}
	s := startShop(t, shopMux())
	rig.Must(t, os.WriteFile("in.jsonl", []byte(want), 0o600))
	began := time.Now()
	killed, out := s.startImport(t)
	secrets := bufio.NewScanner(out)
	for range carts / 10 {
		if !secrets.Scan() {
			t.Fatalf("the import has ended: %v", killed.Wait())
		}
	}
	rig.Must(t, killed.Process.Kill())
	_ = killed.Wait()

	repeated, out := s.startImport(t)
	watched := &memoryWatcher{Reader: out, pid: repeated.Process.Pid}
	_, err := io.Copy(io.Discard, watched)
	rig.Must(t, err)
	rig.Must(t, repeated.Wait())
	t.Logf("imported %d sessions in %v, with at most %d MiB of memory", carts+1, time.Since(began), watched.peakMiB)
	if watched.peakMiB > limitMiB {
		t.Errorf("want at most %d MiB", limitMiB)
	}
	if got := s.exportAll(t); got != want {
		t.Errorf("the exports differ, and have %d and %d bytes", len(want), len(got))
	}
}

func TestImport(t *testing.T) {
	var code checkout
	mux := code.mux()
	mux.OnAlarm(func(tx *handlers.Tx, name string, input []byte) error { return tx.Put(name, input) })
	handlers.Task(mux, "plain",
		func(_ *handlers.TaskCtx, input string) (string, error) { return input, nil },
		func(tx *handlers.Tx, result string, _ error) error {
			return tx.Put("result", []byte("ended with "+result))
		},
	)
	s := startShop(t, mux)
	const options = "--ttl never --shared=false --state-version 0"

	t.Run("lines from a database", func(t *testing.T) {
		const line = `{"data":[{"kind":"map","collection":"m","key":"b","json":2},{"kind":"map","collection":"m","key":"a","json":1},` +
			`{"kind":"empty_list","collection":"l","key":"5","text":""},{"kind":"key","key":"k","text":"first"}],"id":"row"}` + "\n"
		s.importText(t, line, exitRefused, "--ttl 1h --state-version 0", "line 1: ", "--shared")
		s.importText(t, line, exitRefused, "--ttl 1h --shared --state-version 2", "line 1: ", "baton.app-version")
		s.importText(t, line+"{]\n", exitRefused, options, "line 2: ")
		first := decodeLines[importResult](t, s.importText(t, line, exitOK, options+" --json", "imported 1 of 1", "do not carry logins"))[0]
		rig.Must(t, s.resume(t, s.machine["BATON_PKI"], first.ID, first.Secret))
		changed := strings.Replace(line, "first", "second", 1)
		s.machine["BATON_OVERWRITE"] = "true" // only the command line may ask for that
		s.importText(t, changed, exitOK, options, "skipped 1", "only handlers in Go can read all of line 1")
		s.expect(t, exitOK, "export --session row", "first", `"ttl_s":-1,"shared":false`, `"collection":"l","key":"5"`)
		s.importText(t, changed, exitOK, "--overwrite --ttl 1h --shared --state-version 0")
		s.expect(t, exitOK, "export --session row", "second", `"ttl_s":3600,"shared":true`)
	})
	t.Run("a refused line leaves nothing", func(t *testing.T) {
		const lines = `{"id":"small"}` + "\n" +
			`{"id":"large","data":[{"kind":"key","key":"a","text":%[1]q},{"kind":"key","key":"b","text":%[1]q}]}`
		s.importText(t, fmt.Sprintf(lines, strings.Repeat("x", 600<<10)), exitRefused, options, "line 2: ", "imported 1 of 2")
		s.expect(t, exitRefused, "session get large a", "unknown_session")
	})
	t.Run("a quota only warns", func(t *testing.T) {
		s.expect(t, exitOK, "settings set identity-bytes=1MiB --force")
		const line = `{"id":%[2]q,"identity":"eve","shared":%[3]v,"data":[{"kind":"key","key":"a","text":%[1]q},` +
			`{"kind":"map","collection":"m","key":"a","text":%[1]q}]}` + "\n"
		text := strings.Repeat("x", 600<<10)
		lines := fmt.Sprintf(line, text, "room", true) + fmt.Sprintf(line, text, "diary", false) // the room counts for nobody
		s.importText(t, lines, exitOK, "--ttl 1h --state-version 0", `user "eve" has 1.2 MiB`)
		if r := s.importText(t, `{"id":"note","identity":"ada","data":[]}`, exitOK, options); strings.Contains(r.stderr, `"eve"`) {
			t.Errorf("the import of another user's session warns: %s", r.stderr)
		}
	})
	t.Run("alarms keep their times", func(t *testing.T) {
		due := time.Now().Add(48 * time.Hour)
		s.importText(t, `{"id":"plan","data":[{"kind":"timer","key":"overdue","due":"2001-01-01T00:00:00Z","text":""},`+
			`{"kind":"timer","key":"later","due":"`+due.Format(time.RFC3339)+`","every_s":60,"text":""}]}`, exitOK, options)
		s.await(t, "session show plan", `key "overdue"`)
		for _, text := range []string{s.exportAll(t), s.expect(t, exitOK, "export --session plan").stdout} {
			got, err := time.Parse(`"due":"`+time.RFC3339+`","every_s"`, regexp.MustCompile(`"due":"[^"]+","every_s"`).FindString(text))
			if err != nil || got.Sub(due).Round(time.Hour) != 0 {
				t.Errorf("want %v: %v: %s", due, err, text)
			}
		}
	})
	t.Run("the work in an export of 0.4 waits", func(t *testing.T) {
		const lines = `{"id":"old","identity":"ada","data":[{"kind":"timer","key":"remind","text":"x"},` +
			`{"kind":"timer","key":"baton.task/plain/","json":"input"},{"kind":"timer","key":"baton.stream/talk/1","text":""}],` +
			`"consistent":true}` + "\n" + `{"complete":true,"sessions":1}`
		s.importText(t, lines, exitOK, options, "2 tasks and alarms", "1 streams")
		if c := s.contentsOf(t, "old"); len(c.Failures) != 2 || !c.Tasks[0].NeedsRetry || c.Tasks[0].DueInUS < time.Hour.Microseconds() {
			t.Errorf("%+v", c)
		}
		s.expect(t, exitOK, "session retry old")
		s.await(t, "session show old", `key "remind"`, `key "result"`)
	})
	t.Run("a workflow keeps its steps", func(t *testing.T) {
		const waiting = `waiting for "approval"`
		rig.Must(t, s.open(t.Context(), "order", "checkout", nil))
		s.await(t, "session show order", waiting)
		s.importText(t, strings.Replace(s.expect(t, exitOK, "export --session order").stdout, "order", "copy", 1), exitOK, "")
		s.expect(t, exitOK, "session show copy", "held until you retry it, because it was imported")
		s.expect(t, exitOK, "session retry copy")
		s.await(t, "session show copy", waiting)
		if n := code.charges.Load(); n != 1 {
			t.Errorf("%d charges", n)
		}
	})
}
