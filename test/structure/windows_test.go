package structure

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// listedPackage is a package as go list describes it, and imports that package's dependencies.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string

	checked map[string]*types.Package
}

func (p listedPackage) Import(path string) (*types.Package, error) {
	return p.checked[cmp.Or(p.ImportMap[path], path)], nil
}

// TestClientsTypeCheckForWindows takes seconds, where the build in make cross needs minutes without a cache.
func TestClientsTypeCheckForWindows(t *testing.T) {
	t.Chdir(root)
	t.Setenv("GOOS", "windows")
	t.Setenv("CGO_ENABLED", "0")
	out, err := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap", ".", "./admin", "./backend").Output()
	rig.Must(t, err)
	fset, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	for list := json.NewDecoder(bytes.NewReader(out)); list.More(); {
		p := listedPackage{checked: checked}
		rig.Must(t, list.Decode(&p))
		if checked[p.ImportPath] != nil {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			rig.Must(t, err)
			files = append(files, f)
		}
		cfg := types.Config{Importer: p, IgnoreFuncBodies: !isWithin(p.ImportPath, module)}
		checked[p.ImportPath], err = cfg.Check(p.ImportPath, fset, files, nil)
		rig.Must(t, err)
	}
}
