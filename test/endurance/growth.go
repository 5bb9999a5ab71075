package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/lab/localcluster"
)

const (
	// diskFactor is that of docs/reference/limits.md.
	diskFactor = 4
	// noise is by how much the mean of a figure may rise: sessions and the leadership move between the nodes.
	noise = 0.1
)

// figures are what must not grow.
var figures = [...]string{"MiB resident", "MiB of live heap", "goroutines", "descriptors"}

// sample is one measurement of all nodes.
type sample struct {
	values           [len(figures)][localcluster.Size]int
	diskMiB          [localcluster.Size]int
	cachedFiles      [localcluster.Size]int // see countDescriptors
	storedMiB        int
	sessions, asleep int
}

func (s sample) String() (text string) {
	for i, name := range figures {
		text += fmt.Sprintf("%v %s, ", s.values[i], name)
	}
	text += fmt.Sprintf("%v cached files, ", s.cachedFiles)
	return text + fmt.Sprintf("%v MiB of files for %d MiB; %d of %d sessions sleep", s.diskMiB, s.storedMiB, s.asleep, s.sessions)
}

func (c *cluster) measure(ctx context.Context) (s sample, err error) {
	err = retry(ctx, func() error {
		st, err := c.Status(ctx)
		s.storedMiB, s.sessions, s.asleep = int(st.DiskBudget.Used>>20), st.Sessions.Total, st.Sessions.Asleep
		for i := range c.Nodes {
			err = errors.Join(err, c.measureNode(i, &s))
		}
		return err
	})
	return s, err
}

func (c *cluster) measureNode(i int, s *sample) error {
	var errs []error
	numberAfter := func(label string) func([]byte, error) int {
		return func(text []byte, err error) (n int) {
			_, rest, _ := strings.Cut(string(text), label)
			_, scanErr := fmt.Sscan(rest, &n)
			errs = append(errs, err, scanErr)
			return n
		}
	}
	proc, pprof := fmt.Sprint("/proc/", c.Nodes[i].Process.PID()), "http://"+c.monitor[i]+"/debug/pprof/"
	cached, descriptors, err := countDescriptors(proc)
	for figure, value := range [len(figures)]int{
		numberAfter("VmRSS:")(os.ReadFile(proc+"/status")) >> 10,
		numberAfter("# HeapAlloc =")(get(pprof+"heap?gc=1&debug=1")) >> 20,
		numberAfter("total")(get(pprof + "goroutine?debug=1")),
		descriptors,
	} {
		s.values[figure][i] = value
	}
	s.cachedFiles[i] = cached
	s.diskMiB[i] = int(localcluster.DiskUsage(filepath.Join(c.Dir, c.Nodes[i].Name)) >> 20)
	return errors.Join(append(errs, err)...)
}

// countDescriptors returns how many of the database's files a process has open, and how many other descriptors it has.
// The database keeps its files open in a cache, which grows with the data up to thousands of files; see
// database.TestOpenFilesAreBounded. A second descriptor of such a file, or one of a deleted file, counts among the others.
func countDescriptors(proc string) (cached, others int, err error) {
	entries, err := os.ReadDir(filepath.Join(proc, "fd"))
	files := map[string]bool{}
	for _, entry := range entries {
		// Linux appends " (deleted)" to the path of a deleted file. The path is empty if the descriptor has just been closed.
		path, _ := os.Readlink(filepath.Join(proc, "fd", entry.Name()))
		isData := filepath.Ext(path) == ".sst" || filepath.Ext(path) == ".blob"
		if isData && strings.Contains(path, "/state/working-") {
			files[path] = true
		}
	}
	return len(files), len(entries) - len(files), err
}

// saveHeap keeps a profile of n1's heap, which shows what has grown if the run fails: go tool pprof -base EARLY LATE.
func (c *cluster) saveHeap(round int) error {
	profile, err := get("http://" + c.monitor[0] + "/debug/pprof/heap")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.Dir, fmt.Sprintf("heap-%02d.pprof", round)), profile, 0o600)
}

func get(url string) ([]byte, error) {
	resp, err := httpClient.Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

// checkGrowth compares the first two fifths of the samples with the last two. In a run of 90 rounds, each of these parts
// has every fault three times. Nodes that restart are measured while their caches fill, which goes faster with more data,
// so they may rise to the early figures of n1.
func checkGrowth(samples []sample) (err error) {
	part := len(samples) * 2 / 5
	for node := range localcluster.Size {
		for figure, name := range figures {
			first, last := mean(samples[:part], figure, node), mean(samples[len(samples)-part:], figure, node)
			logf("n%d: from %.1f to %.1f %s", node+1, first, last, name)
			if last > max(first, mean(samples[:part], figure, 0))*(1+noise) {
				err = errors.Join(err, fmt.Errorf("n%d has grown from %.1f to %.1f %s", node+1, first, last, name))
			}
		}
	}
	var factor float64
	for _, s := range samples {
		factor = max(factor, float64(slices.Max(s.diskMiB[:]))/float64(s.storedMiB))
	}
	logf("a node's files had at most %.1f times the stored bytes", factor)
	if factor > diskFactor {
		err = errors.Join(err, fmt.Errorf("a node's files had more than %d times the stored bytes", diskFactor))
	}
	return err
}

func mean(samples []sample, figure, node int) float64 {
	sum := 0
	for _, s := range samples {
		sum += s.values[figure][node]
	}
	return float64(sum) / float64(len(samples))
}
