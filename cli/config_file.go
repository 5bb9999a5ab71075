package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/baton-cluster/baton/internal/input"
)

// configured is the value of a flag in a variable or in the configuration file.
type configured struct {
	text string
	// former is the value as release 0.7 read it, such as 8 for 010. A node that has started with that reading keeps it.
	former string
	source string
}

// readConfig reads a configuration file: a flat YAML map from flag names to values. A value is its text, whatever YAML
// would take it for, and a list becomes a comma-separated value.
func readConfig(path string) (map[string]configured, error) {
	if path == "" {
		return nil, nil
	}
	if err := input.Path(path); err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	values, err := parseConfig(raw, path)
	if err != nil {
		return nil, fmt.Errorf("--config %s: %w", path, err)
	}
	return values, nil
}

func parseConfig(raw []byte, path string) (map[string]configured, error) {
	values, documents := map[string]configured{}, yaml.NewDecoder(bytes.NewReader(raw))
	for {
		var document map[string]yaml.Node
		if err := documents.Decode(&document); errors.Is(err, io.EOF) {
			return values, nil
		} else if err != nil {
			return nil, err
		}
		for key, node := range document {
			name := strings.ReplaceAll(key, "_", "-")
			if _, isRepeated := values[name]; isRepeated {
				return nil, fmt.Errorf("%s is given twice", name)
			}
			var elements []string
			err := node.Decode(&elements)
			if err != nil {
				elements = []string{""}
				err = node.Decode(&elements[0])
			}
			if err != nil {
				return nil, fmt.Errorf("line %d: %s must be a value or a list of values", node.Line, key)
			}
			var former any
			_ = node.Decode(&former)
			values[name] = configured{strings.TrimSpace(strings.Join(elements, ",")), fmt.Sprint(former), path}
		}
	}
}
