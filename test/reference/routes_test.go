// Package reference holds the pages in docs/reference to the OpenAPI file, the alerts, the metrics and the limits.
// Packages cli and gateway/redis check the pages about their commands, and tools/codegen writes the error codes.
package reference

import (
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/baton-cluster/baton/test/rig"
)

const (
	root  = "../../"
	pages = root + "docs/reference/"
)

// object is a mapping of YAML or JSON that keeps the order of its members.
type object[T any] struct {
	names  []string
	values map[string]T
}

func (o *object[T]) UnmarshalYAML(node *yaml.Node) error {
	for member := range slices.Chunk(node.Content, 2) {
		o.names = append(o.names, member[0].Value)
	}
	return node.Decode(&o.values)
}

func readYAML(t *testing.T, path string, into any) {
	text, err := os.ReadFile(root + path)
	rig.Must(t, err)
	rig.Must(t, yaml.Unmarshal(text, into))
}

type openAPI struct {
	Paths      object[object[yaml.Node]]
	Components struct {
		Schemas    map[string]schema
		Parameters map[string]parameter
	}
}

type operation struct {
	Summary, Description string
	Parameters           []parameter
	RequestBody          body `yaml:"requestBody"`
	Responses            map[string]body
}

type parameter struct {
	Ref      string `yaml:"$ref"`
	Name, In string
}

type body struct {
	Content map[string]struct{ Schema schema }
}

type schema struct {
	Ref        string `yaml:"$ref"`
	Type       any
	Properties object[any]
	Items      *schema
}

// shape returns the names of an object's fields, or else the type.
func (api *openAPI) shape(s schema) string {
	switch name, _ := s.Type.(string); {
	case s.Ref != "":
		return api.shape(api.Components.Schemas[path.Base(s.Ref)])
	case name == "object":
		return "{" + strings.Join(s.Properties.names, ", ") + "}"
	case name == "array":
		return "[" + api.shape(*s.Items) + "]"
	case name == "":
		return "any"
	default:
		return name
	}
}

func (api *openAPI) describeBody(b body) string {
	if content, ok := b.Content["application/json"]; ok {
		return "`" + api.shape(content.Schema) + "`"
	}
	return ""
}

// describeSuccess returns the body of a successful response, after the statuses unless there is only 200.
func (api *openAPI) describeSuccess(op operation) string {
	statuses := slices.DeleteFunc(slices.Sorted(maps.Keys(op.Responses)), func(status string) bool { return status >= "300" })
	text := api.describeBody(op.Responses[statuses[0]])
	if list := strings.Join(statuses, " or "); list != "200" {
		return list + " " + text
	}
	return text
}

func (api *openAPI) queryString(op operation) string {
	var names []string
	for _, p := range op.Parameters {
		if p.Ref != "" {
			p = api.Components.Parameters[path.Base(p.Ref)]
		}
		if p.In == "query" {
			names = append(names, p.Name)
		}
	}
	return strings.TrimSuffix("?"+strings.Join(names, "&"), "?")
}

var permissionSentence = regexp.MustCompile(`Permission: (\w+)`)

func describePermission(op operation) string {
	permission := permissionSentence.FindStringSubmatch(op.Description)[1]
	if strings.Contains(op.Description, "Only for back") {
		return permission + `\*`
	}
	return permission
}

func TestReferenceHasEachRoute(t *testing.T) {
	var api openAPI
	readYAML(t, "gateway/httpapi/openapi.json", &api)
	routes := rig.TableHead("request", "purpose", "body", "response", "permission")
	logins := rig.TableHead("operation", "purpose", "body", "response", "permission")
	for _, route := range api.Paths.names {
		operations := api.Paths.values[route]
		for _, verb := range operations.names {
			if verb == "parameters" || route == "/v1/openapi.json" {
				continue
			}
			var op operation
			rig.Must(t, new(operations.values[verb]).Decode(&op))
			row := func(request, permission string) string {
				return rig.TableRow("`"+request+"`", op.Summary, api.describeBody(op.RequestBody), api.describeSuccess(op), permission)
			}
			if name, ok := strings.CutPrefix(route, "/v1/logins/{site}/"); ok {
				logins += row(name, strings.TrimSuffix(describePermission(op), `\*`))
			} else {
				routes += row(
					strings.ToUpper(verb)+" "+strings.Replace(route, "/v1/sessions/{id}/", "…/", 1)+api.queryString(op),
					describePermission(op),
				)
			}
		}
	}
	rig.GeneratedPart(t, pages+"http.md", "routes", routes)
	rig.GeneratedPart(t, root+"sdk/LOGINS.md", "operations", logins)
}
