package mutants

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// listedPackage is a package as "go list" prints it.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
}

// A rename in the product also breaks the replacement code of mutants. TestCaught would find
// that, but takes most of an hour.
func TestMutantsCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: make soak")
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	list := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles", "./cmd/node")
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports, byDir := map[string]string{}, map[string]listedPackage{}
	for dec := json.NewDecoder(bytes.NewReader(out)); dec.More(); {
		var p listedPackage
		if err := dec.Decode(&p); err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath], byDir[p.Dir] = p.Export, p
	}
	fset := token.NewFileSet()
	conf := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })}
	circumstances := []Mutant{{Name: "LostAnswers", Edits: LostAnswers}, {Name: "LateNews", Edits: LateNews}}
	for _, m := range append(circumstances, All...) {
		dirs := map[string]bool{}
		for _, e := range m.Edits {
			dirs[filepath.Dir(filepath.Join(root, e.File))] = true
		}
		for dir := range dirs {
			if _, err := conf.Check(byDir[dir].ImportPath, fset, parseMutated(t, fset, root, byDir[dir], m), nil); err != nil {
				t.Errorf("%s: %v", m.Name, err)
			}
		}
	}
}

func parseMutated(t *testing.T, fset *token.FileSet, root string, p listedPackage, m Mutant) (files []*ast.File) {
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		src, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text := string(src)
		for _, e := range m.Edits {
			if filepath.Join(root, e.File) == path {
				text = strings.Replace(text, e.Old, e.New, 1)
			}
		}
		f, err := parser.ParseFile(fset, path, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatalf("%s: %v", m.Name, err)
		}
		files = append(files, f)
	}
	return files
}
