package cli

import (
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

	"github.com/baton-cluster/baton/internal/steady"
)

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
func (p *program) printJSON(v any) {
	enc := json.NewEncoder(p.Stdout)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v) // output has the error
}

// print prints v as JSON where that was asked for, else what text writes.
func (p *program) print(v any, text func(w io.Writer)) {
	if p.global.json {
		p.printJSON(v)
		return
	}
	text(p.Stdout)
}

// note prints a line of progress, unless -q.
func (p *program) note(format string, args ...any) {
	switch {
	case p.global.quiet:
	case p.global.json:
		p.newLog(slog.LevelInfo).Info(fmt.Sprintf(format, args...))
	default:
		fmt.Fprintf(p.Stderr, format+"\n", args...)
	}
}

// firstOf returns up to limit items of a list, and notes if the list has more.
func firstOf[T any](p *program, list []T, limit int) []T {
	if len(list) <= limit {
		return list
	}
	p.note("there are more than %d: raise --limit to see them", limit)
	return list[:limit]
}

// newLog returns a log on stderr, in JSON where that was asked for.
func (p *program) newLog(level slog.Level) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if p.global.json {
		o.ReplaceAttr = readable
		return slog.New(slog.NewJSONHandler(p.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(p.Stderr, o))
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
func (p *program) serverLog(level slog.Level) *slog.Logger {
	signal.Ignore(syscall.SIGPIPE)
	p.logs = true
	log := slog.New(steady.Handler(p.newLog(level).Handler()))
	p.Stderr = steady.Writer(p.Stderr)
	return log
}

// color reports whether w may get colours: a terminal, without NO_COLOR.
func (p *program) color(w io.Writer) bool {
	if v, ok := p.Env("NO_COLOR"); ok && v != "" {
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
func (p *program) paint(w io.Writer, ansi, text string) string {
	if !p.color(w) {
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
