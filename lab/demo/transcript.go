package demo

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cmd/node/chat"
)

// tokenColumns is the width of a line's tokens, beyond which the next token begins a new line.
const tokenColumns = 80

// Transcript prints events and the tokens of a stream, with the elapsed time. It is safe for concurrent use.
type Transcript struct {
	w     io.Writer // nil disables all output
	begun time.Time

	mu      sync.Mutex
	bar     bool   // the last line is a progress bar
	sender  string // the worker whose tokens are in the last line, or "" if that line has ended
	columns int    // the width of those tokens
}

// NewTranscript returns a Transcript whose time begins now. With a nil writer it prints nothing.
func NewTranscript(w io.Writer) *Transcript { return &Transcript{w: w, begun: time.Now()} }

func (t *Transcript) elapsed() time.Duration { return time.Since(t.begun) }

// PrintLine prints an event in a line of its own.
func (t *Transcript) PrintLine(label, format string, args ...any) {
	if t.w == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.beginLineLocked(label)
	fmt.Fprintln(t.w, fmt.Sprintf(format, args...))
}

// PrintToken prints a token at once. Tokens of one worker share a line, which begins with that worker's name.
func (t *Transcript) PrintToken(token chat.Token) {
	if t.w == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if token.Worker != t.sender || t.columns+len(token.Text) >= tokenColumns {
		t.beginLineLocked(token.Worker + " sends")
		fmt.Fprint(t.w, ">")
		t.sender = token.Worker
		t.columns = 0
	}
	fmt.Fprint(t.w, " ", token.Text)
	t.columns += 1 + len(token.Text)
}

// drawBar replaces the progress bar in the last line of a terminal, unless that line has tokens.
func (t *Transcript) drawBar(bar string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sender == "" {
		fmt.Fprintf(t.w, "\r\x1b[K%6.1fs  %s", t.elapsed().Seconds(), bar)
		t.bar = true
	}
}

// hasTokens reports whether the last line has tokens, and may get more.
func (t *Transcript) hasTokens() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sender != ""
}

// EndLine ends a line of tokens, or erases the progress bar.
func (t *Transcript) EndLine() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endLineLocked()
}

func (t *Transcript) endLineLocked() {
	if t.bar {
		fmt.Fprint(t.w, "\r\x1b[K")
		t.bar = false
	}
	if t.sender != "" {
		fmt.Fprintln(t.w)
		t.sender = ""
	}
}

func (t *Transcript) beginLineLocked(label string) {
	t.endLineLocked()
	fmt.Fprintf(t.w, "%6.1fs  %-9s ", t.elapsed().Seconds(), label)
}
