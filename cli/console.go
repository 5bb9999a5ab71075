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
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/steady"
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
}

// globals are the flags that every command has.
type globals struct {
	config string
	json   bool
	quiet  bool
}

// run wraps a command's body: from here on an error is the command's, not one
// of usage, except where the body says so.
func (con *console) run(body func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		con.ran = true
		return body(cmd.Context(), args)
	}
}

// output is standard output. It keeps the first error, unless the reader has closed it.
type output struct {
	io.Writer
	err error
}

func (o *output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if o.err == nil && !errors.Is(err, syscall.EPIPE) {
		o.err = err
	}
	return n, err
}

// printJSON prints v as one line.
func (con *console) printJSON(v any) {
	enc := json.NewEncoder(con.Stdout)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v) // output has the error
}

// print prints v as JSON where that was asked for, else what text writes.
func (con *console) print(v any, text func(w io.Writer)) {
	if con.global.json {
		con.printJSON(v)
		return
	}
	text(con.Stdout)
}

// note prints a line of progress, unless -q.
func (con *console) note(format string, args ...any) {
	switch {
	case con.global.quiet:
	case con.global.json:
		con.newLog(slog.LevelInfo).Info(fmt.Sprintf(format, args...))
	default:
		fmt.Fprintf(con.Stderr, format+"\n", args...)
	}
}

// firstOf returns up to limit items of a list, and notes if the list has more.
func firstOf[T any](con *console, list []T, limit int) []T {
	if len(list) <= limit {
		return list
	}
	con.note("there are more than %d: raise --limit to see them", limit)
	return list[:limit]
}

// newLog returns a log on stderr, in JSON where that was asked for.
func (con *console) newLog(level slog.Level) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if con.global.json {
		o.ReplaceAttr = readable
		return slog.New(slog.NewJSONHandler(con.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(con.Stderr, o))
}

// readable has durations and addresses in JSON as text, like in a log that is text. Otherwise
// they would be nanoseconds, and objects where other records have a string.
func readable(_ []string, a slog.Attr) slog.Attr {
	switch v := a.Value.Any().(type) {
	case time.Duration:
		a.Value = slog.StringValue(v.String())
	case net.Addr:
		a.Value = slog.StringValue(v.String())
	}
	return a
}

// serverLog returns the log of a server. The process goes on when the reader of the log hangs, or
// has ended.
func (con *console) serverLog(level slog.Level) *slog.Logger {
	signal.Ignore(syscall.SIGPIPE)
	con.logs = true
	log := slog.New(steady.Handler(con.newLog(level).Handler()))
	con.Stderr = steady.Writer(con.Stderr)
	return log
}

// color reports whether w may get colours: a terminal, without NO_COLOR.
func (con *console) color(w io.Writer) bool {
	if v, ok := con.Env("NO_COLOR"); ok && v != "" {
		return false
	}
	return isTerminal(w)
}

func isTerminal(file any) bool {
	if o, ok := file.(*output); ok {
		file = o.Writer
	}
	f, ok := file.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	term, ok := os.LookupEnv("TERM")
	return ok && term != "dumb"
}

// paint colours text for a terminal.
func (con *console) paint(w io.Writer, ansi, text string) string {
	if !con.color(w) {
		return text
	}
	return "\x1b[" + ansi + "m" + text + "\x1b[0m"
}

const (
	ansiGreen = "32"
	ansiRed   = "31"
	ansiDim   = "2"
)

// table writes rows in columns.
func table(w io.Writer, head string, rows [][]string) {
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintln(tw, strings.ReplaceAll(head, " ", "\t"))
	for _, r := range rows {
		for i, c := range r {
			if c == "" {
				c = "-"
			}
			if i > 0 {
				fmt.Fprint(tw, "\t")
			}
			fmt.Fprint(tw, c)
		}
		fmt.Fprintln(tw)
	}
	_ = tw.Flush()
}

func num[T ~int | ~int64 | ~uint64 | ~uint32](n T) string { return strconv.FormatInt(int64(n), 10) }

// micros shows microseconds as people read them.
func micros[T ~int64 | ~uint64](us T) string {
	return (time.Duration(us) * time.Microsecond).Round(10 * time.Microsecond).String()
}

func size(b uint64) string {
	const unit = 1024
	if b < unit {
		return fmt.Sprintf("%d B", b)
	}
	v, i := float64(b), -1
	for v >= unit && i < 4 {
		v /= unit
		i++
	}
	return fmt.Sprintf("%.1f %ciB", v, "KMGTP"[i])
}
