package recorded

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

const treeRoot = "../.."

// names is a set of lines, each a kind and a name, such as "flag baton start --data".
type names map[string]bool

func (n names) add(words ...string) { n[strings.Join(words, " ")] = true }

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(treeRoot, name))
	rig.Must(t, err)
	return string(text)
}

// listNames returns the names of this tree that are used from outside.
func listNames(t *testing.T) names {
	n := names{}
	program := filepath.Join(t.TempDir(), "baton")
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, treeRoot+"/cmd/baton").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	n.addCommand(t, program, nil)
	n.addGoSource(t)
	n.addSDKExports(t)
	for _, rule := range wire.AccessNames {
		n.add("setting", rule)
	}
	n.addKeys("helm", "", readYAML(t, "deploy/helm/baton/values.yaml"))
	n.addOpenAPI("", readYAML(t, "gateway/httpapi/openapi.json"))
	return n
}

var (
	helpFlag    = regexp.MustCompile(`^ {2,6}(?:(-\w), )?(--[\w-]+)`)
	helpCommand = regexp.MustCompile(`^ {2}([a-z][\w-]*) +[A-Z]`)
)

// addCommand adds a command with its flags and subcommands, as its help prints them.
func (n names) addCommand(t *testing.T, program string, words []string) {
	help, err := exec.Command(program, append([]string{"help", "--all"}, words...)...).Output()
	rig.Must(t, err)
	command, section := strings.Join(append([]string{"baton"}, words...), " "), ""
	n.add("command", command)
	for line := range strings.Lines(string(help)) {
		flag, sub := helpFlag.FindStringSubmatch(line), helpCommand.FindStringSubmatch(line)
		switch {
		case !strings.HasPrefix(line, " ") && line != "\n":
			section = strings.TrimSpace(line)
		case flag != nil && section == "Flags:":
			n.add("flag", command, flag[2])
			if flag[1] != "" {
				n.add("flag", command, flag[1])
			}
		case sub != nil && strings.HasSuffix(section, ":") && strings.Contains(string(help), command+" [command]"):
			n.addCommand(t, program, append(slices.Clip(words), sub[1]))
		}
	}
}

var (
	// stableDirs holds the stable packages of CONTRIBUTING.md.
	stableDirs = []string{
		".", "admin", "backend", "backend/scsstore", "batontest", "cli", "cli/extras", "handlers", "pki", "server", "server/auth",
	}
	// printingDirs holds the further packages whose JSON reaches users.
	printingDirs = []string{"backup/restore", "gateway/redis", "server/recovery"}
	skippedDirs  = []string{"bin", "examples", "lab", "node_modules", "sdk", "test", "testdata", "tools", ".git"}
)

func (n names) addGoSource(t *testing.T) {
	rig.Must(t, fs.WalkDir(os.DirFS(treeRoot), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(skippedDirs, entry.Name()):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, readFile(t, name), parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if dir := path.Dir(name); slices.Contains(stableDirs, dir) {
			n.addExported(dir, file)
		}
		for node := range ast.Preorder(file) {
			n.addDeclared(path.Dir(name), node)
		}
		return nil
	}))
}

// addExported adds the exported declarations of a file. make test-upgrade also compares their types.
func (n names) addExported(dir string, file *ast.File) {
	add := func(prefix string, name *ast.Ident) {
		if name.IsExported() {
			n.add("go", dir, prefix+name.Name)
		}
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			if decl.Recv == nil {
				add("", decl.Name)
				continue
			}
			receiver, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(decl.Recv.List[0].Type), "*"), "[")
			if ast.IsExported(receiver) {
				add(receiver+".", decl.Name)
			}
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					add("", spec.Name)
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						add("", name)
					}
				}
			}
		}
	}
}

// addDeclared adds the JSON field, route, peer method, metric or settings that a node of the syntax declares.
func (n names) addDeclared(dir string, node ast.Node) {
	switch node := node.(type) {
	case *ast.TypeSpec:
		owner := dir // the name of a type that is not exported may change
		if node.Name.IsExported() {
			owner += "." + node.Name.Name
		}
		if slices.Contains(stableDirs, dir) || slices.Contains(printingDirs, dir) {
			n.addJSONFields(owner, node.Type)
		}
	case *ast.KeyValueExpr:
		if route := stringOf(node.Value); dir == "admin" && types.ExprString(node.Key) == "Path" && route != "" {
			n.add("admin-route", route)
		}
	case *ast.CompositeLit:
		if node.Type != nil && strings.HasPrefix(types.ExprString(node.Type), "peer.Method[") {
			if name := stringOf(node.Elts[0].(*ast.KeyValueExpr).Value); name != "" {
				n.add("peer-method", name)
			}
		}
	case *ast.CallExpr:
		switch callee := types.ExprString(node.Fun); {
		case callee == "newMetricDesc":
			n.add("metric", "baton_"+stringOf(node.Args[0]))
		case callee == "mux.HandleFunc" && dir == "server/internal/monitor":
			n.add("monitor-route", stringOf(node.Args[0]))
		}
	case *ast.ValueSpec:
		if node.Names[0].Name == "firstValueNames" {
			for _, setting := range node.Values[0].(*ast.CompositeLit).Elts {
				n.add("setting", stringOf(setting))
			}
		}
	}
}

func (n names) addJSONFields(owner string, typ ast.Expr) {
	for node := range ast.Preorder(typ) {
		if field, isField := node.(*ast.Field); isField && field.Tag != nil {
			if name, _, _ := strings.Cut(reflect.StructTag(stringOf(field.Tag)).Get("json"), ","); name != "" && name != "-" {
				n.add("json", owner, name)
			}
		}
	}
}

// stringOf returns the value of a string literal, or "".
func stringOf(e ast.Expr) string {
	literal, _ := e.(*ast.BasicLit)
	if literal == nil {
		return ""
	}
	value, _ := strconv.Unquote(literal.Value)
	return value
}

var (
	typeScriptExport = regexp.MustCompile(`(?m)^export (?:(?:type )?\{([^}]*)\}|(?:async |abstract )?\w+\*? (\w+))`)
	pythonExports    = regexp.MustCompile(`(?m)^__all__ = \[([^\]]*)\]`)
)

func (n names) addSDKExports(t *testing.T) {
	for entry, files := range readYAML(t, "sdk/typescript/package.json")["exports"].(map[string]any) {
		built, isModule := files.(map[string]any)["default"].(string)
		if !isModule {
			continue
		}
		source := readFile(t, "sdk/typescript/src/"+strings.TrimSuffix(strings.TrimPrefix(built, "./dist/"), ".js")+".ts")
		for _, match := range typeScriptExport.FindAllStringSubmatch(source, -1) {
			for item := range strings.SplitSeq(match[1]+match[2], ",") {
				if words := strings.Fields(item); len(words) > 0 { // such as "type A as B"
					n.add("typescript", path.Join("baton-sdk", entry), words[len(words)-1])
				}
			}
		}
	}
	for _, file := range []string{"__init__.py", "adapter.py", "django/__init__.py", "langgraph/__init__.py", "testing/__init__.py"} {
		module := strings.TrimSuffix(strings.TrimSuffix("baton/"+file, ".py"), "/__init__")
		for name := range strings.FieldsSeq(pythonExports.FindStringSubmatch(readFile(t, "sdk/python/src/baton/"+file))[1]) {
			n.add("python", module, strings.Trim(name, `",`))
		}
	}
}

// readYAML also reads JSON.
func readYAML(t *testing.T, name string) (document map[string]any) {
	rig.Must(t, yaml.Unmarshal([]byte(readFile(t, name)), &document))
	return document
}

// addKeys adds the path of each key in nested maps.
func (n names) addKeys(kind, prefix string, value any) {
	nested, _ := value.(map[string]any)
	for key, value := range nested {
		n.add(kind, prefix+key)
		n.addKeys(kind, prefix+key+".", value)
	}
}

// addOpenAPI adds the routes, fields and parameters below a key of the HTTP API's description.
func (n names) addOpenAPI(key string, value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			n.addOpenAPI("", element)
		}
	case map[string]any:
		if place, isParameter := value["in"].(string); isParameter {
			n.add("http-"+place, value["name"].(string))
		}
		for inner, nested := range value {
			switch {
			case key == "properties":
				n.add("http-field", inner)
			case strings.HasPrefix(key, "/") && inner != "parameters":
				n.add("http-route", strings.ToUpper(inner), key)
			}
			n.addOpenAPI(inner, nested)
		}
	}
}
