package operator

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// fullDisk refuses every write.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, wire.Errorf(wire.Code_UNAVAILABLE, "no room") }

func fillDisk(c *Config) { c.KeepReserve = func(io.Writer, string) io.Writer { return fullDisk{} } }

func TestBackupNeedsNoRoom(t *testing.T) {
	_, client := startOperators(t, func(log *testLog, c *Config) {
		fillDisk(c)
		log.backup = func(w io.Writer) error {
			_, err := io.WriteString(w, "state")
			return err
		}
	})
	var out strings.Builder
	if _, err := client.SaveSnapshot(t.Context(), &out); err != nil || out.String() != "state" {
		t.Errorf("saved %q: %v", &out, err)
	}
}

// TestFailedBackupIsNotTakenForComplete: the client cannot verify an encrypted backup, so it relies on the response.
func TestFailedBackupIsNotTakenForComplete(t *testing.T) {
	for _, sent := range []int{0, 5, 1 << 20} {
		_, client := startOperators(t, func(log *testLog, _ *Config) {
			log.backup = func(w io.Writer) error {
				_, _ = w.Write(make([]byte, sent))
				return errors.New("a row cannot be read")
			}
		})
		if n, err := client.SaveSnapshot(t.Context(), io.Discard); err == nil {
			t.Errorf("%d of %d bytes were saved without an error", n, sent)
		}
	}
}

func TestFilesOfCellsKeepTheReserve(t *testing.T) {
	o := &Operator{cfg: Config{Data: t.TempDir()}}
	fillDisk(&o.cfg)
	_, _, err := cellBackups{o}.spool(func(w io.Writer) error {
		_, err := io.WriteString(w, "state")
		return err
	})
	wantCode(t, err, wire.Code_UNAVAILABLE)
}
