package localcluster

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	errorsKept    = 100
	errorBytesMax = 4 << 10
	logPollEvery  = 250 * time.Millisecond
)

// ErrorLog prints the errors of a user's application, and keeps the latest for the page: what the app writes to
// its standard error, and the nodes' warnings that concern a session or an app.
type ErrorLog struct {
	Output io.Writer

	mu           sync.Mutex
	entries      []errorEntry
	typeWarnings sync.Map // the warnings about session types that were shown
}

type errorEntry struct {
	At     time.Time `json:"at"`
	Source string    `json:"source"` // app, or a node's name
	Text   string    `json:"text"`
}

// Write takes the app's standard error.
func (l *ErrorLog) Write(b []byte) (int, error) {
	l.add("app", string(b))
	return l.Output.Write(b)
}

func (l *ErrorLog) add(source, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = append(
		l.entries[max(0, len(l.entries)+1-errorsKept):],
		errorEntry{time.Now(), source, strings.TrimSpace(text[:min(len(text), errorBytesMax)])},
	)
}

func (p *Page) showErrors(w http.ResponseWriter, _ *http.Request) {
	l := p.controls.Errors
	l.mu.Lock()
	entries := append([]errorEntry{}, l.entries...)
	l.mu.Unlock()
	slices.Reverse(entries)
	writeJSON(w, entries)
}

// FollowNode reads what a node adds to its log, until ctx ends.
func (l *ErrorLog) FollowNode(ctx context.Context, n *Node) error {
	f, err := os.Open(n.Log)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	for lines, line := bufio.NewReader(f), ""; ; {
		part, err := lines.ReadString('\n')
		line += part
		if err != nil {
			select {
			case <-time.After(logPollEvery):
				continue
			case <-ctx.Done():
				return nil
			}
		}
		if text := applicationError(line); text != "" && !l.isRepeated(text) {
			l.add(n.Name, text)
			fmt.Fprintf(l.Output, "%s: %s\n", n.Name, text)
		}
		line = ""
	}
}

// isRepeated reports whether text is a warning about a whole session type that it has seen before, as from another node.
func (l *ErrorLog) isRepeated(text string) (seen bool) {
	if subject := ofSessionType.FindString(text); subject != "" {
		_, seen = l.typeWarnings.LoadOrStore(subject, nil)
	}
	return seen
}

var (
	ofSessionType = regexp.MustCompile(`^[^=]* session_type=\S+`)
	warning       = regexp.MustCompile(`^time=\S+ level=(?:WARN|ERROR) msg=("(?:[^"\\]|\\.)*")(.*)`)
	nodeName      = regexp.MustCompile(`^ node=\S+`)
	ofApplication = regexp.MustCompile(` (session|method|task)=|^"an app was refused`)
)

// applicationError returns the message and attributes of a line of a node's log, or "" unless it is a warning about the application.
func applicationError(line string) string {
	m := warning.FindStringSubmatch(line)
	if m == nil || !ofApplication.MatchString(m[1]+m[2]) {
		return ""
	}
	message, _ := strconv.Unquote(m[1])
	return message + ":" + nodeName.ReplaceAllString(m[2], "")
}
