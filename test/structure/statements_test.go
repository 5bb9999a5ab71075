package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestHeadersHideNoStatement: the header of an if or a switch may only assign what its condition uses. A reader takes any
// other statement there for a part of the condition, or misses it.
func TestHeadersHideNoStatement(t *testing.T) {
	t.Chdir(root)
	files := token.NewFileSet()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (strings.HasPrefix(d.Name(), ".") || slices.Contains(filledDirs, d.Name())):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ".go"):
			return nil
		}
		f, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, s := range findHiddenStatements(f) {
			t.Errorf("%s: the condition does not use this statement: put it on a line of its own", files.Position(s.Pos()))
		}
		return nil
	})
	rig.Must(t, err)
}

func TestHiddenStatementsAreFound(t *testing.T) {
	for header, want := range map[string]int{
		"if err := f(); err != nil {":       0,
		"if _, a.ok = m[k]; !a.ok {":        0,
		"if n++; n > 3 {":                   0,
		"switch n := f(); { case n > 0:":    0,
		"if delete(m, k); o != nil {":       1,
		"if a.b = f(); a.c {":               1,
		"if _ = f(); ok {":                  1,
		"if n++; ok {":                      1,
		"if ok {} else if c <- 1; ready {":  1,
		"switch f(); n { case 1:":           1,
		"switch n = f(); { case other > 0:": 1,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "", "package p\nfunc _() {\n"+header+"\n}\n}", 0)
		rig.Must(t, err)
		if got := len(findHiddenStatements(f)); got != want {
			t.Errorf("%s has %d hidden statements, want %d", header, got, want)
		}
	}
}

func findHiddenStatements(f *ast.File) (hidden []ast.Stmt) {
	ast.Inspect(f, func(n ast.Node) bool {
		init, conditions := splitHeader(n)
		if init != nil && !mentionsAny(conditions, assignedBy(init)) {
			hidden = append(hidden, init)
		}
		return true
	})
	return hidden
}

// splitHeader returns the first statement of an if or a switch, which may be nil, and the expressions that choose a branch.
func splitHeader(n ast.Node) (init ast.Stmt, conditions []ast.Expr) {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init, []ast.Expr{n.Cond}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			conditions = append(conditions, n.Tag)
		}
		for _, clause := range n.Body.List {
			conditions = append(conditions, clause.(*ast.CaseClause).List...)
		}
		return n.Init, conditions
	}
	return nil, nil
}

// assignedBy returns the source text of the variables that s assigns.
func assignedBy(s ast.Stmt) (variables []string) {
	switch s := s.(type) {
	case *ast.AssignStmt:
		for _, e := range s.Lhs {
			variables = append(variables, types.ExprString(e))
		}
	case *ast.IncDecStmt:
		variables = append(variables, types.ExprString(s.X))
	}
	return variables
}

func mentionsAny(expressions []ast.Expr, variables []string) bool {
	for _, e := range expressions {
		for n := range ast.Preorder(e) {
			if part, ok := n.(ast.Expr); ok && slices.Contains(variables, types.ExprString(part)) {
				return true
			}
		}
	}
	return false
}
