package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

var activationField = regexp.MustCompile(`\.(stale|change|last|numbers|windows)\b|\.act$`)

// TestOneFileChangesTheActivation: P4 depends on these fields, so a reviewer must find all their changes in one place.
// The test goes by names, so give the changing fields of the worker's other types other names.
func TestOneFileChangesTheActivation(t *testing.T) {
	paths, err := filepath.Glob(filepath.Join(root, "worker/*.go"))
	rig.Must(t, err)
	files, allowed := token.NewFileSet(), 0
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		rig.Must(t, err)
		for node := range ast.Preorder(f) {
			for _, target := range listWriteTargets(node) {
				switch name := types.ExprString(target); {
				case !activationField.MatchString(name):
				case filepath.Base(path) == "activation.go":
					allowed++
				default:
					t.Errorf("%s changes %s: call a function of activation.go", files.Position(target.Pos()), name)
				}
			}
		}
	}
	if allowed == 0 {
		t.Error("activation.go changes none of the fields: have they been renamed?")
	}
}

// listWriteTargets returns the expressions that a node changes, or whose address it takes.
func listWriteTargets(node ast.Node) []ast.Expr {
	switch n := node.(type) {
	case *ast.AssignStmt:
		return n.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{n.X}
	case *ast.UnaryExpr:
		if n.Op == token.AND {
			return []ast.Expr{n.X}
		}
	case *ast.CallExpr:
		switch types.ExprString(n.Fun) {
		case "delete", "clear", "maps.DeleteFunc", "maps.Copy", "maps.Insert":
			return n.Args[:1]
		}
	}
	return nil
}
