package auth

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func redisUsers(t *testing.T, text string) (func(user, password string) string, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "users.acl")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	login, err := RedisUsers(file, slog.New(slog.DiscardHandler))
	return func(user, password string) string {
		prefix, err := login(t.Context(), user, password)
		if err != nil {
			return "refused"
		}
		return "keys " + prefix + "*"
	}, err
}

func TestRedisUsers(t *testing.T) {
	// The second line is as Redis 8 writes it.
	login, err := redisUsers(t, `
# comments are allowed
user shop on sanitize-payload #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b ~shop:* resetchannels +@all
user ops on >one >two allkeys allcommands
user gone off >pw ~* +@all
user nopassword on ~* +@all
`)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range [][3]string{
		{"shop", "secret", "keys shop:*"},
		{"shop", "Secret", "refused"},
		{"shop", "", "refused"},
		{"ops", "one", "keys *"},
		{"ops", "two", "keys *"},
		{"gone", "pw", "refused"},
		{"nopassword", "", "refused"},
		{"nobody", "pw", "refused"},
	} {
		if got := login(c[0], c[1]); got != c[2] {
			t.Errorf("%s with %q: %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

// A rule that would not be kept is refused: the operator relies on it.
func TestRedisUsersWithOtherRules(t *testing.T) {
	for text, want := range map[string]string{
		"user a on >p ~a:* +get":            "+get is not supported",
		"user a on >p ~a:* +@all -flushall": "-flushall is not supported",
		"user a on >p ~a:* +@all -@all":     "-@all is not supported",
		"user a on >p ~a:* ~b:* +@all":      "one pattern",
		"user a on >p %R~a:* +@all":         "not supported",
		"user a on >p ~a:?* +@all":          "not a prefix",
		"user a on >p ~a +@all":             "not a prefix",
		"user a on >p ~*":                   "+@all",
		"user a on >p +@all":                "one pattern",
		"user a on nopass ~* +@all":         "nopass is not supported",
		"user a on #abc ~* +@all":           "not a SHA-256",
		"user default on >p ~* +@all":       "password of the port",
		"\nuser a on >p ~* +@all\nuser a":   "line 3: duplicate user",
		"users a":                           "want user NAME",
	} {
		if _, err := redisUsers(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestRedisUsersChange: a user who is added to the file can log in without a restart, and a
// mistake in the file locks no user out.
func TestRedisUsersChange(t *testing.T) {
	file := filepath.Join(t.TempDir(), "users.acl")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("user shop on >pw ~shop:* +@all")
	login, err := RedisUsers(file, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"user forum on >pw ~forum:* +@all\n", "user forum on >pw ~forum:* +get\n", ""} {
		write(text)
		if prefix, err := login(t.Context(), "forum", "pw"); prefix != "forum:" || err != nil {
			t.Errorf("with %q: %q, %v", text, prefix, err)
		}
	}
	if _, err := login(t.Context(), "shop", "pw"); err == nil {
		t.Error("a user who is no longer in the file can log in")
	}
	past := time.Now().Add(-time.Minute)
	if err := os.Chtimes(file, past, past); err != nil {
		t.Fatal(err)
	}
	if _, err := login(t.Context(), "forum", "pw"); err == nil {
		t.Error("the last user can log in long after it was removed")
	}
}
