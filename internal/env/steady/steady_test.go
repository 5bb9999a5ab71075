package steady

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

// reader is a writer that takes nothing while it hangs.
type reader struct {
	hangs chan struct{} // closed when it goes on
	got   bytes.Buffer
}

func (r *reader) Write(b []byte) (int, error) {
	<-r.hangs
	return r.got.Write(b)
}

// TestReaderHangs: programs go on while the reader of their log hangs. Later the log has the line
// that hung, and how many are missing.
func TestReaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &reader{hangs: make(chan struct{})}
		log := slog.New(Handler(slog.NewTextHandler(to, nil)))
		log.Info("first")
		for range 3 {
			log.With("node", "n1").WithGroup("g").Info("lost")
		}
		close(to.hangs)
		synctest.Wait()
		log.Info("last")
		text := to.got.String()
		for _, want := range []string{"msg=first", "records=3", "msg=last"} {
			if before, after, ok := strings.Cut(text, want); !ok || strings.Contains(before, "last") {
				t.Errorf("%s is missing or late: %s", want, &to.got)
			} else {
				text = after
			}
		}
	})
}

// TestWriterHangs: what is written to a reader that hangs may be changed by its owner.
func TestWriterHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &reader{hangs: make(chan struct{})}
		w, line := Writer(to), []byte("first")
		for range 2 {
			if n, err := w.Write(line); n != len(line) || err != nil {
				t.Errorf("%d, %v", n, err)
			}
			copy(line, "again")
		}
		close(to.hangs)
		synctest.Wait()
		_, _ = io.WriteString(w, " last")
		if to.got.String() != "first last" {
			t.Errorf("%q", &to.got)
		}
	})
}
