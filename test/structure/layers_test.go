package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// isWithin reports whether pkg is the folder dir, or is below it.
func isWithin(pkg, dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") }

// listReachable returns the packages that importTable lets the packages within dir import, directly or not.
func listReachable(dir string) []string {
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
	for _, dep := range listReachable("cluster") {
		if isWithin(dep, "gateway") {
			t.Errorf("cluster may import %s: the gateways use the cluster, so move what both need to cluster", dep)
		}
	}
}

func TestMeasureImportsNoPartThatItCounts(t *testing.T) {
	for _, dep := range listReachable("internal/measure") {
		if !isWithin(dep, "internal/measure") && dep != "internal/wire" {
			t.Errorf("internal/measure may import %s: code that reads a part belongs in server/internal", dep)
		}
	}
}

func TestPartsOfANodeImportNoServer(t *testing.T) {
	if slices.Contains(listReachable("server"), "server") {
		t.Error("a part in server may import server: give it a Config instead")
	}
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
