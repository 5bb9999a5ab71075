package history

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/baton-cluster/baton/internal/measure/meter"
)

// erasedName is the file with the mark of the last erasure.
const erasedName = "history.erased"

// Erase removes the ids and the users of ended sessions from the files (P10). It also removes the names of all alarms,
// which an application may compute from a user's data. The counts stay. Erase does nothing if the last erasure had the
// same mark, so that a restart keeps the names that a report on it needs.
func (h *History) Erase(mark uint64, exists func(session string) bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	path, text := filepath.Join(h.cfg.Dir, erasedName), fmt.Appendln(nil, mark)
	if last, err := os.ReadFile(path); err == nil && bytes.Equal(last, text) {
		return nil
	}
	h.endInterval(nil) // or the meter's names would reach the files afterwards
	if err := h.forgetNames(exists); err != nil {
		return fmt.Errorf("the history cannot be erased: %w", err)
	}
	return os.WriteFile(path, text, 0o600)
}

func (h *History) forgetNames(exists func(session string) bool) error {
	known := map[string]bool{}
	hasEnded := func(id string) bool {
		if _, ok := known[id]; !ok {
			known[id] = exists(id)
		}
		return !known[id]
	}
	err := h.load.rewrite(func(i *interval) bool {
		before := len(i.Load.Sessions)
		maps.DeleteFunc(i.Load.Sessions, func(id string, _ meter.SessionLoad) bool { return hasEnded(id) })
		return i.Load.ForgetAlarmNames() || len(i.Load.Sessions) < before
	})
	return errors.Join(err, h.events.rewrite(func(e *event) bool {
		d := e.Disruptions
		if d == nil {
			return false
		}
		before := len(d.CutOffs) + len(d.Pauses)
		d.CutOffs = slices.DeleteFunc(d.CutOffs, func(c meter.CutOff) bool { return hasEnded(c.Session) })
		d.Pauses = slices.DeleteFunc(d.Pauses, func(p meter.Pause) bool { return hasEnded(p.Session) })
		changed := len(d.CutOffs)+len(d.Pauses) < before
		for i, c := range d.CutOffs {
			d.CutOffs[i].Method = c.Method.WithoutAlarmName()
			changed = changed || d.CutOffs[i].Method != c.Method
		}
		return changed
	}))
}

// rewrite calls edit with each record, and writes the records anew if edit reports a change. It drops damaged lines.
func (f file[T]) rewrite(edit func(*T) (changed bool)) error {
	return errors.Join(rewriteLines(f.olderPath(), edit), rewriteLines(f.path, edit))
}

func rewriteLines[T any](path string, edit func(*T) (changed bool)) error {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var out []byte
	for line := range bytes.SplitSeq(content, []byte("\n")) {
		var record T
		stamp, text, _ := bytes.Cut(line, []byte(" "))
		if json.Unmarshal(text, &record) != nil {
			continue
		}
		if edit(&record) {
			if text, err = json.Marshal(record); err != nil {
				return err
			}
		}
		out = fmt.Appendf(out, "\n%s %s", stamp, text)
	}
	if bytes.Equal(out, content) {
		return nil
	}
	temporary := path + ".new"
	if err := os.WriteFile(temporary, out, 0o600); err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	return os.Rename(temporary, path)
}
