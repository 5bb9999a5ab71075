package mutants

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// EnvActive is the environment variable that names the active mutant of a program that has many.
// It lacks the prefix BATON_, because tests keep such variables from the nodes that they start.
const EnvActive = "ACTIVE_MUTANT"

// schema is one version of the source that contains many mutants, so that it is compiled only once (Untch, Offutt and
// Harrold, "Mutation analysis using mutant schemata", 1993). Each changed function begins with a branch for each of its
// mutants, which runs the changed body.
//
// It maps a file's path, and the number of a function in that file, to the branches.
type schema map[string]map[int]string

// add adds a mutant, and reports whether that was possible: the mutant must change nothing but the bodies of functions.
func (s schema) add(root string, m Mutant) (bool, error) {
	changed, err := m.apply(root)
	if err != nil {
		return false, err
	}
	added := schema{}
	for path, text := range changed {
		if filepath.Ext(path) != ".go" {
			return false, nil
		}
		before, err := readSource(path)
		if err != nil {
			return false, err
		}
		after, err := parseSource(path, text)
		if err != nil || before.outline() != after.outline() {
			return false, err
		}
		added[path] = map[int]string{}
		for i, fn := range after.funcs {
			if body := after.textOf(fn.Body); body != before.textOf(before.funcs[i].Body) {
				if strings.Contains(body, "recover()") { // it has no effect one call deeper
					return false, nil
				}
				added[path][i] = after.branch(m.Name, fn)
			}
		}
	}
	for path, branches := range added {
		for i, earlier := range s[path] {
			branches[i] = earlier + branches[i]
		}
	}
	maps.Copy(s, added)
	return true, nil
}

// files returns the text of each changed or added file, by its path.
func (s schema) files() (map[string]string, error) {
	files := map[string]string{}
	for path, branches := range s {
		src, err := readSource(path)
		if err != nil {
			return nil, err
		}
		text := src.text
		for i, fn := range slices.Backward(src.funcs) {
			at := offset(fn.Body.Lbrace) + 1
			text = text[:at] + branches[i] + text[at:]
		}
		files[path] = text
		files[filepath.Join(filepath.Dir(path), "active_mutant.go")] =
			fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar activeMutant = os.Getenv(%q)\n", src.pkg, EnvActive)
	}
	return files, nil
}

// source is a parsed Go file.
type source struct {
	text, pkg string
	funcs     []*ast.FuncDecl // those that have a body
}

func readSource(path string) (source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return source{}, err
	}
	return parseSource(path, string(text))
}

func parseSource(path, text string) (source, error) {
	f, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return source{}, err
	}
	s := source{text: text, pkg: f.Name.Name}
	for _, decl := range f.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && fn.Body != nil {
			s.funcs = append(s.funcs, fn)
		}
	}
	return s, nil
}

// offset returns the byte offset of p. Each file is parsed with its own token.FileSet, whose positions begin at 1.
func offset(p token.Pos) int { return int(p) - 1 }

func (s source) textOf(n ast.Node) string { return s.text[offset(n.Pos()):offset(n.End())] }

// outline returns the file without the bodies of its functions.
func (s source) outline() string {
	text := s.text
	for _, fn := range slices.Backward(s.funcs) {
		text = text[:offset(fn.Body.Pos())] + text[offset(fn.Body.End()):]
	}
	return text
}

// branch returns a statement that runs fn's body and returns, if the named mutant is active. The body becomes a function
// literal with the same parameters and results, so that its scopes and labels keep their meaning.
func (s source) branch(mutant string, fn *ast.FuncDecl) string {
	fields := fn.Type.Params.List
	if fn.Recv != nil {
		fields = slices.Concat(fn.Recv.List, fields)
	}
	var params, args []string
	for _, field := range fields {
		for _, name := range field.Names {
			if name.Name != "_" {
				typ := s.textOf(field.Type)
				if variadic, ok := field.Type.(*ast.Ellipsis); ok {
					typ = "[]" + s.textOf(variadic.Elt)
				}
				params, args = append(params, name.Name+" "+typ), append(args, name.Name)
			}
		}
	}
	format, results := "\nif activeMutant == %q { func(%s) %s %s(%s); return }\n", ""
	if fn.Type.Results != nil {
		format, results = "\nif activeMutant == %q { return func(%s) %s %s(%s) }\n", s.textOf(fn.Type.Results)
	}
	return fmt.Sprintf(format, mutant, strings.Join(params, ", "), results, s.textOf(fn.Body), strings.Join(args, ", "))
}
