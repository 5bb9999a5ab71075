package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// layers lists the folders from the ground up. A package imports only from its own folder, and from those before it.
var layers = []string{
	"internal", "pki", "rpcnet", "internal/client", ".", "backend", "admin",
	"store", "fsm", "membership", "migrate", "cluster", "cells", "director", "worker", "handlers",
	"backup", "gateway", "server", "lab", "batontest", "cli", "cmd",
}

// upwardImports are the exceptions. The demo runs the handlers that users copy.
var upwardImports = []string{"lab/demo imports cmd/node/chat"}

// layerOf returns the index in layers of a package of this module, or -1.
func layerOf(pkg string) int {
	for i, folder := range slices.Backward(layers) {
		if isWithin(pkg, folder) {
			return i
		}
	}
	return -1
}

func TestImportsRunDownwards(t *testing.T) {
	var upward []string
	hasPackage := map[int]bool{}
	relative := strings.NewReplacer(module+"/", "./", module, ".")
	for _, line := range goList(t, "-f", `{{.ImportPath}},{{join .Imports ","}}`, "./...") {
		paths := strings.Split(relative.Replace(line), ",")
		pkg := path.Clean(paths[0])
		if isWithin(pkg, "test") || isWithin(pkg, "examples") {
			continue
		}
		hasPackage[layerOf(pkg)] = true
		if layerOf(pkg) < 0 {
			t.Errorf("%s is in no layer", pkg)
		}
		for _, dep := range paths[1:] {
			if isWithin(dep, ".") && layerOf(path.Clean(dep)) > layerOf(pkg) {
				upward = append(upward, pkg+" imports "+path.Clean(dep))
			}
		}
	}
	if !slices.Equal(upward, upwardImports) {
		t.Errorf("these imports run upwards: %q, want %q", upward, upwardImports)
	}
	for i, folder := range layers {
		if !hasPackage[i] {
			t.Errorf("the layer %s has no package", folder)
		}
	}
}

func TestCodeMapHasTheLayersInOrder(t *testing.T) {
	_, rest, _ := strings.Cut(readText(t, os.DirFS(root), "ARCHITECTURE.md"), "\n## Code map\n")
	for _, folder := range layers {
		if strings.Contains(folder, "/") {
			continue
		}
		var found bool
		if _, rest, found = strings.Cut(rest, "\n| `"+folder+"`"); !found {
			t.Fatalf("the code map of ARCHITECTURE.md has no row for %s, or has it too early", folder)
		}
	}
}

// checkHasPackage fails if no package lies within dir, because a rule about dir could then never fail.
func checkHasPackage(t *testing.T, dir string) {
	t.Helper()
	for pkg := range importTable {
		if isWithin(pkg, dir) {
			return
		}
	}
	t.Errorf("%s has no package", dir)
}

// isWithin reports whether pkg is the folder dir, or is below it.
func isWithin(pkg, dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") }

// listReachable returns the packages that importTable lets the packages within dir import, directly or not.
func listReachable(t *testing.T, dir string) []string {
	checkHasPackage(t, dir)
	reached := map[string]bool{}
	var visit func(pkg string)
	visit = func(pkg string) {
		for dep := range strings.FieldsSeq(importTable[pkg]) {
			if !reached[dep] {
				reached[dep] = true
				visit(dep)
			}
		}
	}
	for pkg := range importTable {
		if isWithin(pkg, dir) {
			visit(pkg)
		}
	}
	return slices.Sorted(maps.Keys(reached))
}

func TestClusterImportsNoGateway(t *testing.T) {
	checkHasPackage(t, "gateway")
	for _, dep := range listReachable(t, "cluster") {
		if isWithin(dep, "gateway") {
			t.Errorf("cluster may import %s: the gateways use the cluster, so move what both need to cluster", dep)
		}
	}
}

func TestMeasureImportsNoPartThatItCounts(t *testing.T) {
	for _, dep := range listReachable(t, "internal/measure") {
		if !isWithin(dep, "internal/measure") && dep != "internal/wire" {
			t.Errorf("internal/measure may import %s: code that reads a part belongs in server/internal/monitor", dep)
		}
	}
}

func TestPartsOfANodeImportNoServer(t *testing.T) {
	if slices.Contains(listReachable(t, "server"), "server") {
		t.Error("a package below server may import server: give it a Config instead")
	}
}

// TestOtherPackagesSayThatTheyAreUnstable: any program can import a package outside internal, so its documentation must warn.
func TestOtherPackagesSayThatTheyAreUnstable(t *testing.T) {
	_, stable, _ := strings.Cut(readText(t, os.DirFS(root), "CONTRIBUTING.md"), "\n## Stable packages\n")
	for pkg := range importTable {
		isInternal := slices.Contains(strings.Split(pkg, "/"), "internal")
		if pkg == "" || isInternal || isWithin(pkg, "cmd") || isWithin(pkg, "examples") {
			continue
		}
		isListed := strings.Contains(stable, "`"+pkg+"`")
		if warns := strings.Contains(readPackageDoc(t, pkg), "not a stable API"); warns == isListed {
			t.Errorf(`%s must either be among the stable packages of CONTRIBUTING.md, or say "not a stable API"`, pkg)
		}
	}
}

// readPackageDoc returns the documentation of a package as one line.
func readPackageDoc(t *testing.T, pkg string) string {
	names, err := filepath.Glob(filepath.Join(root, pkg, "*.go"))
	rig.Must(t, err)
	var words []string
	for _, name := range names {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.PackageClauseOnly|parser.ParseComments)
		rig.Must(t, err)
		words = append(words, strings.Fields(f.Doc.Text())...)
	}
	return strings.Join(words, " ")
}

// TestPKIExportsNoInternalType: a program cannot name such a type, and the type would be stable by accident.
func TestPKIExportsNoInternalType(t *testing.T) {
	names, err := filepath.Glob(filepath.Join(root, "pki", "*.go"))
	if err != nil || len(names) == 0 {
		t.Fatalf("package pki has no files: %v", err)
	}
	for _, name := range names {
		for _, leak := range findInternalTypes(t, name, nil) {
			t.Errorf("%s: the exported API has the internal type %s", name, leak)
		}
	}
}

func TestInternalTypesAreFound(t *testing.T) {
	for decl, want := range map[string]int{
		"func F(map[string]*wire.Grant) {}":             1,
		"func (T) F() (g wire.Grant) { return }":        1,
		"func F() { var _ wire.Grant }":                 0,
		"func f(wire.Grant) {}":                         0,
		"type T = wire.Grant":                           1,
		"type T struct{ A wire.Grant; b wire.Grant }":   1,
		"type T interface{ F(grant wire.Grant) }":       1,
		"var V wire.Grant":                              1,
		"var V = wire.Errorf":                           1,
		"const C = T(wire.Code_OK); const D = wire.Max": 0,
	} {
		got := findInternalTypes(t, "p.go", `package p; import "`+module+`/internal/wire"; `+decl)
		if len(got) != want {
			t.Errorf("%s: found %v, want %d", decl, got, want)
		}
	}
}

// findInternalTypes returns the names from internal packages that a file's exported declarations show. It does not look
// at the values of constants. If src is nil, it reads the file.
func findInternalTypes(t *testing.T, name string, src any) (found []string) {
	f, err := parser.ParseFile(token.NewFileSet(), name, src, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	internal := map[string]bool{}
	for _, spec := range f.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		local := path.Base(imported)
		if spec.Name != nil {
			local = spec.Name.Name
		}
		internal[local] = isWithin(imported, module+"/internal")
	}
	ast.FileExports(f)
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BlockStmt:
			return false
		case *ast.GenDecl:
			return n.Tok != token.CONST
		case *ast.SelectorExpr:
			if pkg, ok := n.X.(*ast.Ident); ok && internal[pkg.Name] {
				found = append(found, pkg.Name+"."+n.Sel.Name)
			}
		}
		return true
	})
	return found
}
