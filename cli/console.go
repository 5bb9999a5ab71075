package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/env/steady"
)

// console gives a command its standard streams, its environment and the global flags.
type console struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            func(string) (string, bool)

	global globals
	// ran is set when a command's body starts. It distinguishes a failed command from an invalid
	// command line, which cobra reports in the same way.
	ran  bool
	logs bool // Stderr carries a server's log
	// isWatched is set if a server's Stdout is a terminal. Otherwise it may be a log, which must get no credential.
	isWatched bool
}

// globals are the flags that every command has.
type globals struct {
	config string
	json   bool
	quiet  bool
}

// wrapRun adapts a command's body to cobra's RunE, and records that the body was started. Errors
// after that point count as failures, not as usage errors, unless they are a usageError.
func (con *console) wrapRun(body func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		con.ran = true
		return body(cmd.Context(), args)
	}
}

// output wraps standard output and records the first write error. It ignores EPIPE, which only
// means that the reader has exited.
type output struct {
	io.Writer
	err error
}

func (o *output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if err != nil && o.err == nil && !errors.Is(err, syscall.EPIPE) {
		o.err = err
	}
	return n, err
}

// printJSON prints v as one line.
func (con *console) printJSON(v any) {
	enc := json.NewEncoder(con.Stdout)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v) // output records a write error
}

// print prints v as JSON if --json is set, and otherwise calls text with standard output.
func (con *console) print(v any, text func(w io.Writer)) {
	if con.global.json {
		con.printJSON(v)
		return
	}
	text(con.Stdout)
}

// logf prints a line of progress to standard error, unless --quiet is set.
func (con *console) logf(format string, args ...any) {
	switch {
	case con.global.quiet:
	case con.global.json:
		con.newLog(slog.LevelInfo).Info(fmt.Sprintf(format, args...))
	default:
		fmt.Fprintf(con.Stderr, format+"\n", args...)
	}
}

// progressLog returns a function like logf that drops the lines within progressEvery of its creation or its last line.
func (con *console) progressLog() func(format string, args ...any) {
	last := time.Now()
	return func(format string, args ...any) {
		if time.Since(last) >= progressEvery {
			last = time.Now()
			con.logf(format, args...)
		}
	}
}

// truncateList returns the first limit items of list, and prints a hint if there are more.
func truncateList[T any](con *console, list []T, limit int) []T {
	if len(list) <= limit {
		return list
	}
	con.logf("there are more than %d: raise --limit to see them", limit)
	return list[:limit]
}

// newLog returns a logger on standard error, in JSON if --json is set.
func (con *console) newLog(level slog.Level) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if con.global.json {
		o.ReplaceAttr = formatLogAttr
		return slog.New(slog.NewJSONHandler(con.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(con.Stderr, o))
}

// formatLogAttr makes a JSON log show durations and network addresses as strings, as a text log
// does. By default they would be nanoseconds and objects.
func formatLogAttr(_ []string, a slog.Attr) slog.Attr {
	switch v := a.Value.Any().(type) {
	case time.Duration:
		a.Value = slog.StringValue(v.String())
	case net.Addr:
		a.Value = slog.StringValue(v.String())
	}
	return a
}

// newServerLog returns the logger of a long-running command. From then on no output blocks or ends
// the process when its reader hangs or has exited.
func (con *console) newServerLog(level slog.Level) *slog.Logger {
	signal.Ignore(syscall.SIGPIPE)
	con.logs, con.isWatched = true, isDevice(con.Stdout)
	log := slog.New(steady.Handler(con.newLog(level).Handler()))
	con.Stdout, con.Stderr = steady.Writer(con.Stdout), steady.Writer(con.Stderr)
	return log
}

// supportsColor reports whether w is a terminal and NO_COLOR is not set.
func (con *console) supportsColor(w io.Writer) bool {
	if v, ok := con.Env("NO_COLOR"); ok && v != "" {
		return false
	}
	return isTerminal(w)
}

func isTerminal(file any) bool {
	term, ok := os.LookupEnv("TERM")
	return ok && term != "dumb" && isDevice(file)
}

func isDevice(file any) bool {
	if o, ok := file.(*output); ok {
		file = o.Writer
	}
	f, ok := file.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// colorize wraps text in the ANSI color code ansi, if w supports color.
func (con *console) colorize(w io.Writer, ansi, text string) string {
	if !con.supportsColor(w) {
		return text
	}
	return "\x1b[" + ansi + "m" + text + "\x1b[0m"
}

const (
	ansiGreen = "32"
	ansiRed   = "31"
)

// doneJSON is the output of commands that have no result other than success.
type doneJSON struct {
	OK bool `json:"ok"`
}

func printDone(con *console, text string) {
	con.print(doneJSON{true}, func(w io.Writer) { fmt.Fprintln(w, text) })
}
