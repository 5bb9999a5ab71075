package redis

import (
	"flag"
	"os"
	"strings"
	"testing"
	"text/template"

	"github.com/baton-cluster/baton/internal/wire"
)

var update = flag.Bool("update", false, "write docs/guides/redis/commands.md")

// TestPageIsCurrent compares docs/guides/redis/commands.md with what the command table makes of its template.
func TestPageIsCurrent(t *testing.T) {
	type row struct{ Name, Differs string }
	type part struct {
		Title, Same string
		Rows        []row
	}
	var parts []part
	for _, s := range table {
		p, same := part{Title: s.title}, []string(nil)
		for _, c := range s.commands {
			name := "`" + strings.ToUpper(c.name) + "`"
			switch last := len(p.Rows) - 1; {
			case c.differs == "":
				same = append(same, name)
			case last >= 0 && p.Rows[last].Differs == c.differs:
				p.Rows[last].Name += ", " + name
			default:
				p.Rows = append(p.Rows, row{name, c.differs})
			}
		}
		p.Same = strings.Join(same, ", ")
		parts = append(parts, p)
	}
	var page strings.Builder
	err := template.Must(template.ParseFiles("testdata/commands.tmpl")).Execute(&page, map[string]any{
		"Parts":         parts,
		"Version":       redisVersion,
		"KeyBytes":      wire.KeyBytesMax,
		"ValueKiB":      wire.ValueBytesMax >> 10,
		"CommandMiB":    opsBytesMax >> 20,
		"Queued":        queuedMax,
		"Ops":           wire.EntryCommandsMax,
		"Subscriptions": subscriptionsMax,
		"Overworked":    errOverworked,
	})
	if err != nil {
		t.Fatal(err)
	}
	const file = "../../docs/guides/redis/commands.md"
	if *update {
		if err := os.WriteFile(file, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != page.String() {
		t.Errorf("%s is not current (%v): run go test ./gateway/redis -run TestPageIsCurrent -update", file, err)
	}
}
