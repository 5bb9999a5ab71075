package scaffold

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestRefusalsWriteNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("Makefile", []byte("mine"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		dir, language string
		want          error
	}{
		{".", "go", ErrNotEmpty},
		{"", "go", ErrNotEmpty},
		{"missing/..", "go", ErrNotEmpty},
		{"room", "common", ErrLanguage},
	} {
		if err := Write(c.dir, c.language); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
		entries, _ := os.ReadDir(".")
		if text, _ := os.ReadFile("Makefile"); len(entries) != 1 || string(text) != "mine" {
			t.Fatalf("%+v has changed the directory", c)
		}
	}
}

func TestFindClone(t *testing.T) {
	const root = "../.."
	want, _ := filepath.Abs(root)
	if got, err := FindClone(".", root); got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := FindClone(".", root+"/tools"); !errors.Is(err, ErrNoClone) {
		t.Errorf("a package and another module: got %v", err)
	}
}
