package demo

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/lab/checker"
)

const (
	// barEvery is how often the progress bar is redrawn on a terminal. lineEvery is how often a
	// progress line is printed elsewhere.
	barEvery  = 200 * time.Millisecond
	lineEvery = 5 * time.Second
)

// progress prints the events of a demo as lines, and on a terminal also a progress bar below them.
type progress struct {
	w        io.Writer // nil disables all output
	terminal bool
	ledger   *checker.Ledger
	begun    time.Time
	quit     chan struct{}
	done     chan struct{}
	once     sync.Once

	mu  sync.Mutex
	bar bool // the terminal's last line currently shows the bar
}

func newProgress(w io.Writer, terminal bool, l *checker.Ledger) *progress {
	s := &progress{w: w, terminal: terminal, ledger: l, begun: time.Now(), quit: make(chan struct{}), done: make(chan struct{})}
	go s.run()
	return s
}

func (s *progress) elapsed() time.Duration { return time.Since(s.begun) }

func (s *progress) run() {
	defer close(s.done)
	if s.w == nil {
		return
	}
	every := lineEvery
	if s.terminal {
		every = barEvery
	}
	t := time.NewTicker(every)
	defer t.Stop()
	last, at := 0, time.Now()
	for {
		select {
		case <-s.quit:
			return
		case <-t.C:
		}
		acked := s.ledger.AckedOps()
		rate := float64(acked-last) / time.Since(at).Seconds()
		last, at = acked, time.Now()
		if s.terminal {
			s.drawBar(acked, rate)
		} else if acked > 0 {
			s.printLine("", "%d acknowledged, %.0f/s", acked, rate)
		}
	}
}

// drawBar redraws the progress bar in the last line.
func (s *progress) drawBar(acked int, rate float64) {
	const width = 30
	part := min(1, s.elapsed().Seconds()/75)
	full := int(part * width)
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(
		s.w,
		"\r\x1b[K%6.1fs  [%s%s]  %d acknowledged, %.0f/s",
		s.elapsed().Seconds(),
		strings.Repeat("=", full),
		strings.Repeat(" ", width-full),
		acked,
		rate,
	)
	s.bar = true
}

// printLine prints a permanent line with the elapsed time and the label what.
func (s *progress) printLine(what, format string, args ...any) {
	if s.w == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearBar()
	fmt.Fprintf(s.w, "%6.1fs  %-9s %s\n", s.elapsed().Seconds(), what, fmt.Sprintf(format, args...))
}

// clearBar erases the progress bar. The caller must hold mu.
func (s *progress) clearBar() {
	if s.bar {
		fmt.Fprint(s.w, "\r\x1b[K")
		s.bar = false
	}
}

func (s *progress) close() {
	s.once.Do(func() { close(s.quit) })
	<-s.done
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearBar()
}
