package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"
)

// printTable writes rows in aligned columns, under the space-separated headings in head. An empty
// cell is shown as "-", and one that could control the terminal is quoted.
func printTable(w io.Writer, head string, rows [][]string) {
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
			fmt.Fprint(tw, quoteUnlessPrintable(c))
		}
		fmt.Fprintln(tw)
	}
	_ = tw.Flush()
}

// quoteUnlessPrintable keeps the line breaks and escape sequences in a user's text from the terminal.
func quoteUnlessPrintable(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return s
	}
	return strconv.Quote(s)
}

// printList prints one JSON object per line with --json. Otherwise it calls table, which is printTable or
// printTableByCell, with one row for each item.
func printList[T any](con *console, list []T, table func(io.Writer, string, [][]string), head string, row func(T) []string) {
	if con.global.json {
		for _, item := range list {
			con.printJSON(item)
		}
		return
	}
	var rows [][]string
	for _, item := range list {
		rows = append(rows, row(item))
	}
	table(con.Stdout, head, rows)
}

// printTableByCell is printTable for rows that begin with a cell's name. It omits that column if it is empty.
func printTableByCell(w io.Writer, head string, rows [][]string) {
	if len(rows) > 0 && rows[0][0] != "" {
		printTable(w, "CELL "+head, rows)
		return
	}
	for i := range rows {
		rows[i] = rows[i][1:]
	}
	printTable(w, head, rows)
}

func formatInt[T ~int | ~int64 | ~uint64 | ~uint32](n T) string {
	return strconv.FormatInt(int64(n), 10)
}

// formatMicros formats microseconds as a duration, rounded to 10 µs.
func formatMicros[T ~int64 | ~uint64](us T) string {
	return (time.Duration(us) * time.Microsecond).Round(10 * time.Microsecond).String()
}

// formatSize formats a number of bytes with a binary unit, such as "1.5 MiB".
func formatSize(b uint64) string {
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

// formatDays formats microseconds as a duration, with a number of days if it is that long.
func formatDays(us int64) string {
	d := (time.Duration(us) * time.Microsecond).Round(time.Second)
	if d < 24*time.Hour {
		return d.String()
	}
	d = d.Round(time.Minute)
	return fmt.Sprintf("%dd%s", d/(24*time.Hour), d%(24*time.Hour))
}

// nonNil returns an empty slice for a nil slice, so that it is encoded in JSON as [] and not null.
func nonNil[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
