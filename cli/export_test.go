package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// shop is a node whose sessions have collections, with a continuous backup in the directory "backups".
type shop struct {
	machine // its commands reach the node
	addr    string
	client  *baton.Client
}

// shopMux has the built-in methods. "write" stores its input in a key, a list and a map, and "append" only in the list.
func shopMux() *handlers.Mux {
	mux, orders, tags := handlers.KV(), handlers.List[[]byte]("orders"), handlers.Map[[]byte]("tags")
	mux.Handle("append", func(tx *handlers.Tx, value []byte) ([]byte, error) {
		_, err := orders.Append(tx, value)
		return nil, err
	})
	mux.Handle("write", func(tx *handlers.Tx, value []byte) ([]byte, error) {
		if _, err := orders.Append(tx, value); err != nil {
			return nil, err
		}
		if err := tags.Set(tx, "last", value); err != nil {
			return nil, err
		}
		return nil, tx.Put("last", value)
	})
	return mux
}

func shopFlags(t *testing.T) []string {
	return append(localBackupFlags(t, "none"), "--set", "auth=anyone")
}

// localBackupFlags returns the flags of a cell's only node, which writes its backup to ./backups.
func localBackupFlags(t *testing.T, encryptTo string) []string {
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	return []string{"--set=target-voters=1,backup-interval=1s,backup-encrypt-to=" + encryptTo + ",backup-to=" + dir}
}

func startShop(t *testing.T, mux *handlers.Mux) shop {
	t.Chdir(t.TempDir())
	node := newMachine(t)
	pki, err := filepath.Abs("certificates")
	rig.Must(t, err)
	out, _ := node.startWith(t, mux, slices.Concat(shopFlags(t), []string{"--init", "--name", "n1", "--pki", pki})...)
	s := shop{addr: nextField(t, out, "mgmt_addr")}
	s.machine = machine{"XDG_STATE_HOME": t.TempDir(), "BATON_ADDR": s.addr, "BATON_PKI": pki, "BATON_TIMEOUT": "1m"}
	s.await(t, "status", "no write is waiting")
	status := decodeLines[admin.Status](t, s.expect(t, exitOK, "status --json"))[0]
	s.client, err = baton.Dial(t.Context(), baton.ClientConfig{Addrs: listUserAddrs(status), PKI: pki, RequestTimeout: time.Minute})
	rig.Must(t, err)
	t.Cleanup(func() { _ = s.client.Close() })
	return s
}

var shopSecret = bytes.Repeat([]byte{0xab}, secretBytes)

// open opens a session, and calls a method with each value.
func (s shop) open(ctx context.Context, id, method string, values ...[]byte) error {
	session, err := s.client.Open(ctx, baton.OpenOptions{ID: id, Secret: shopSecret, TTL: baton.TTLNever})
	if err != nil {
		return err
	}
	for _, value := range values {
		if _, err := session.Call(ctx, method, value); err != nil {
			return err
		}
	}
	return session.Detach(ctx)
}

// storedValue is a value of a session, with its place.
type storedValue struct{ kind, collection, key, value string }

// readExport calls visit for each session of an export. It fails the test unless the export is complete and sorted.
func readExport(t *testing.T, r io.Reader, visit func(id string, values []storedValue)) {
	t.Helper()
	in, last := bufio.NewReader(r), ""
	for sessions := 0; ; sessions++ {
		text, err := in.ReadBytes('\n')
		rig.Must(t, err)
		if string(text) == fmt.Sprintf("{\"complete\":true,\"sessions\":%d}\n", sessions) {
			if _, err := in.ReadByte(); err != io.EOF {
				t.Fatalf("the export goes on after its last line: %v", err)
			}
			return
		}
		var line struct {
			ID, Identity            string
			Consistent, Shared, New bool
			TTL                     float64 `json:"ttl_s"`
			StateVersion            uint32  `json:"state_version"`
			Data                    []struct {
				Kind, Collection, Key, Text string
				JSON                        json.RawMessage
				Base64                      []byte
			}
		}
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields() // such as a secret
		if err := decoder.Decode(&line); err != nil || line.ID <= last || !line.Consistent {
			t.Fatalf("after %q: %v: %.300s", last, err, text)
		}
		var values []storedValue
		for _, d := range line.Data {
			values = append(values, storedValue{d.Kind, d.Collection, d.Key, d.Text + string(d.JSON) + string(d.Base64)})
		}
		last = line.ID
		visit(line.ID, values)
	}
}

// export runs an export, and returns its sessions.
func (m machine) export(t *testing.T, flags string) map[string][]storedValue {
	t.Helper()
	sessions := map[string][]storedValue{}
	out := m.expect(t, exitOK, "export "+flags).stdout
	readExport(t, strings.NewReader(out), func(id string, values []storedValue) { sessions[id] = values })
	return sessions
}

// cartValue is what the client of cart number n writes. A careless encoder would change each kind.
func cartValue(n int) []byte {
	kinds := []string{`{"n": %d, "big":12345678901234567890123,"html":"<&>"}`, "\xff\x00%d", "ü %d", "%d\n", "[\n%d]", " %d", "%d.10"}
	return fmt.Appendf(nil, kinds[n%len(kinds)], n)
}

func cartID(n int) string { return fmt.Sprintf("cart:%06d", n) }

func writtenToCart(n int) []storedValue {
	value := string(cartValue(n))
	return []storedValue{{"key", "", "last", value}, {"list", "orders", "1", value}, {"map", "tags", "last", value}}
}

func (s shop) openCarts(t *testing.T, carts int) {
	const clients = 250
	var running sync.WaitGroup
	for first := range clients {
		running.Go(func() {
			for n := first; n < carts; n += clients {
				if err := s.open(t.Context(), cartID(n), "write", cartValue(n)); err != nil {
					t.Errorf("%s: %v", cartID(n), err)
					return
				}
			}
		})
	}
	running.Wait()
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestExport(t *testing.T) {
	const carts = sessionsPage + 10
	s := startShop(t, shopMux())
	s.openCarts(t, carts)
	want := map[string][]storedValue{}
	for n := range carts {
		want[cartID(n)] = writtenToCart(n)
	}
	before := markMoment(t)
	rig.Must(t, s.open(t.Context(), "chat:1", "append", make([]byte, 100<<10)))
	rig.Must(t, s.open(t.Context(), "plain", "append"))
	s.expect(t, exitOK, "snapshot save b.snap")

	if all := s.export(t, ""); len(all) != carts+2 {
		t.Errorf("the newest state has %d sessions", len(all))
	}
	for _, flags := range []string{"--at " + before, "--prefix cart: --from b.snap", "--prefix cart: --from backups"} {
		if got := s.export(t, flags); !reflect.DeepEqual(got, want) {
			t.Errorf("export %s: %.500q", flags, fmt.Sprint(got))
		}
	}
	line := s.expect(t, exitOK, "export --from b.snap --prefix "+cartID(0)).stdout
	single := s.expect(t, exitOK, "export --session "+cartID(0)).stdout
	if !strings.HasPrefix(line, strings.ReplaceAll(single, "\n", "")+"\n") {
		t.Errorf("the two commands differ:\n%s%s", line, single)
	}
	s.expect(t, exitOK, "export --from b.snap --prefix none:", `{"complete":true,"sessions":0}`)
	s.expect(t, exitUsage, "export --prefix=")

	sizes := decodeLines[sizeReport](t, s.expect(t, exitOK, "session list --sizes --limit 2 --json"))[0]
	if sizes.Total.Sessions != carts+2 || sizes.WithoutType.Sessions != 1 || len(sizes.Types) != 2 || len(sizes.Largest) != 2 ||
		sizes.Largest[0].ID != "chat:1" {
		t.Errorf("sizes: %+v", sizes)
	}
	s.expect(t, exitOK, "session list --sizes", "(no type)", "chat:1")
	s.expect(t, exitUsage, "session list --sizes --limit 0")

	// No failure looks like a complete export.
	p := &program{console: console{Stdout: brokenPipe{}, Stderr: io.Discard, Env: s.lookupEnv}}
	if code := p.Run(t.Context(), []string{"export", "--from", "b.snap"}); code != exitFailed {
		t.Errorf("exit code %d after a broken pipe", code)
	}
	file, err := os.ReadFile("b.snap")
	rig.Must(t, err)
	rig.Must(t, os.WriteFile("cut.snap", file[:len(file)-1], 0o600))
	if out := s.expect(t, exitRefused, "export --from cut.snap").stdout; out != "" {
		t.Errorf("a damaged backup gives %.200s", out)
	}
	segments, _ := filepath.Glob("backups/*.seg")
	rig.Must(t, os.Remove(segments[len(segments)-1]))
	s.expect(t, exitRefused, "export", "missing")
}

func TestSizeReportKeepsTheLargestTypes(t *testing.T) {
	report := newSizeReport(1)
	for n := range 2 * typesListed {
		for _, suffix := range []string{"", ":a", ":b"} {
			report.add(admin.SessionInfo{ID: fmt.Sprintf("t%03d%s", n, suffix), Bytes: uint64(n)})
		}
	}
	report.endType()
	if len(report.Types) != typesListed || report.Types[0] != (typeSize{"t199", sizeSum{2, 398}}) ||
		report.OtherTypes != (sizeSum{200, 9900}) || report.WithoutType != (sizeSum{200, 19900}) || len(report.Largest) != 1 {
		t.Errorf("%+v", report)
	}
}

var peakMemory = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// TestExportOfManySessions compares an export of 100,000 sessions with what their clients have written. One more
// session is larger than the memory that the command may use for a file. A continuous backup also needs the buffers of
// its replay.
func TestExportOfManySessions(t *testing.T) {
	if os.Getenv("TEST_EXPORT") == "" {
		t.Skip("takes minutes: make test-export")
	}
	const carts, largeItems, itemBytes = 100_000, 400, 1000 << 10
	s := startShop(t, shopMux())
	s.openCarts(t, carts)
	item := bytes.Repeat([]byte("x"), itemBytes)
	rig.Must(t, s.open(t.Context(), "large:1", "append", slices.Repeat([][]byte{item}, largeItems)...))
	began := time.Now()
	t.Log(s.expect(t, exitOK, "session list --sizes --limit 3", strconv.Itoa(carts+1)).stdout, time.Since(began))
	s.expect(t, exitOK, "snapshot save b.snap")

	self, err := os.Executable()
	rig.Must(t, err)
	for line, limitMiB := range map[string]int{"export --from b.snap": 128, "export": 512} {
		cmd := exec.CommandContext(t.Context(), self, strings.Fields(line)...)
		cmd.Env = append(os.Environ(), runAsBaton+"=1", "BATON_ADDR="+s.addr, "BATON_PKI="+s.machine["BATON_PKI"])
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		rig.Must(t, err)
		began := time.Now()
		rig.Must(t, cmd.Start())
		watched, n := &memoryWatcher{Reader: out, pid: cmd.Process.Pid}, 0
		readExport(t, watched, func(id string, values []storedValue) {
			wantID, want := cartID(n), writtenToCart(n)
			if n == carts {
				wantID, want = "large:1", nil
				for i, value := range slices.Repeat([]string{string(item)}, largeItems) {
					want = append(want, storedValue{"list", "orders", strconv.Itoa(i + 1), value})
				}
			}
			if id != wantID || !slices.Equal(values, want) {
				t.Fatalf("%s: want %s, got %s with %d values", line, wantID, id, len(values))
			}
			n++
		})
		rig.Must(t, cmd.Wait())
		t.Logf(
			"%s: %d sessions, %d MiB, in %v, with at most %d MiB of memory",
			line,
			n,
			watched.bytes>>20,
			time.Since(began),
			watched.peakMiB,
		)
		if n != carts+1 || watched.peakMiB == 0 || watched.peakMiB > limitMiB {
			t.Errorf("%s: want %d sessions in at most %d MiB", line, carts+1, limitMiB)
		}
	}
}

// memoryWatcher reads the output of a process, and after each MiB notes the peak of its resident memory. The process's
// rusage would not do, because it includes the memory that its parent had at the fork.
type memoryWatcher struct {
	io.Reader
	pid, bytes, peakMiB int
}

func (w *memoryWatcher) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if (w.bytes+n)>>20 > w.bytes>>20 {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", w.pid))
		if match := peakMemory.FindSubmatch(status); match != nil {
			kib, _ := strconv.Atoi(string(match[1]))
			w.peakMiB = kib >> 10
		}
	}
	w.bytes += n
	return n, err
}
