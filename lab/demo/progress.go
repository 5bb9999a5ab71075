package demo

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/checker"
)

const (
	// barEvery is how often the progress bar is redrawn on a terminal. lineEvery is how often a
	// progress line is printed elsewhere.
	barEvery  = 200 * time.Millisecond
	lineEvery = 5 * time.Second
)

// progress is the transcript of a demo. It adds the number of acknowledged operations: on a terminal in a progress bar,
// and elsewhere in a line every few seconds.
type progress struct {
	*Transcript
	terminal bool
	ledger   *checker.Ledger
	quit     chan struct{}
	done     chan struct{}
	once     sync.Once
}

func newProgress(w io.Writer, terminal bool, l *checker.Ledger) *progress {
	s := &progress{Transcript: NewTranscript(w), terminal: terminal, ledger: l, quit: make(chan struct{}), done: make(chan struct{})}
	go s.run()
	return s
}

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
		count := fmt.Sprintf("%d acknowledged, %.0f/s", acked, float64(acked-last)/time.Since(at).Seconds())
		last, at = acked, time.Now()
		if s.terminal {
			s.drawBar(s.formatBar() + "  " + count)
		} else if acked > 0 && !s.hasTokens() {
			s.PrintLine("", "%s", count)
		}
	}
}

func (s *progress) formatBar() string {
	const width = 30
	full := int(min(1, s.elapsed().Seconds()/75) * width)
	return "[" + strings.Repeat("=", full) + strings.Repeat(" ", width-full) + "]"
}

func (s *progress) close() {
	s.once.Do(func() { close(s.quit) })
	<-s.done
	s.EndLine()
}
