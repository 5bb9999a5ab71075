package operator

import (
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/trust"
)

const (
	// auditTextBytesMax bounds a text in the audit log, and auditListMax the elements of a list.
	auditTextBytesMax = 256
	auditListMax      = 64
	// auditCallIDBytes is the length of the id that pairs the two records of a call.
	auditCallIDBytes = 10
)

// auditedTexts are the JSON fields of requests whose texts the audit log shows. It shows all numbers and booleans, and
// no other text, so a new field cannot leak a secret or a value.
var auditedTexts = []string{
	"action", "cell", "client", "collection", "failure", "handler", "id", "identity", "keep", "key", "kinds", "method", "name", "names",
	"node", "permission", "prefix", "reason", "role", "session", "site", "to", "user", "with",
}

// tokenText matches the secret of a token, which an operator may give in place of its name.
var tokenText = regexp.MustCompile(`baton_[A-Z2-7]{26}|baton-(join|open)-1\.\S+`)

// auditedCall writes the records of one admin call. The first precedes the execution, so that a call during which the
// process ends leaves a trace. A refused call has only the second.
type auditedCall struct{ log *slog.Logger }

type auditedCallKey struct{}

func newAuditedCall(log *slog.Logger, r *http.Request, who trust.Caller) *auditedCall {
	return &auditedCall{log.With("call", rand.Text()[:auditCallIDBytes], "operator", truncateText(who.Name), "role", string(who.Role),
		"credential", who.ID, "from", r.RemoteAddr, "method", truncateText(r.URL.Path))}
}

// begin records the decoded request.
func (a *auditedCall) begin(req any) {
	var fields map[string]any
	if steps, ok := req.(*admin.RestoreSteps); ok {
		fields = auditedSteps(steps)
	} else if data, err := json.Marshal(req); err == nil {
		dec := json.NewDecoder(strings.NewReader(string(data)))
		dec.UseNumber()
		_ = dec.Decode(&fields) // a request that is no object has no fields
	}
	a.log = a.log.With(slog.GroupAttrs("request", auditedFields(fields)...))
	a.log.Info("audit", "outcome", "started")
}

// end records the outcome. It omits the error's message, which may quote a value.
func (a *auditedCall) end(err error) {
	a.log.Info("audit", "outcome", wire.CodeOf(err).Label())
}

func auditedFields(fields map[string]any) (attrs []slog.Attr) {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		var texts []any
		switch v := fields[name].(type) {
		case json.Number, bool:
			attrs = append(attrs, slog.Any(name, v))
		case map[string]any:
			if name != "metadata" { // the caller chooses its keys
				attrs = append(attrs, slog.GroupAttrs(name, auditedFields(v)...))
			}
		case string:
			texts = []any{v}
		case []any:
			texts = v[:min(len(v), auditListMax)]
		}
		var shown []string
		for _, v := range texts {
			if text, _ := v.(string); text != "" && slices.Contains(auditedTexts, name) {
				shown = append(shown, truncateText(tokenText.ReplaceAllString(text, "(a token)")))
			}
		}
		if len(shown) > 0 {
			attrs = append(attrs, slog.String(name, strings.Join(shown, ",")))
		}
	}
	return attrs
}

func truncateText(s string) string {
	return strings.ToValidUTF8(s[:min(len(s), auditTextBytesMax)], "")
}

// setRequester puts the caller's name into the field By of *req, if it has one. Handlers record that field in the
// replicated state. A text that the caller has put there follows as a note.
func setRequester(req any, name string) {
	v := reflect.ValueOf(req).Elem()
	if v.Kind() != reflect.Struct {
		return
	}
	if by := v.FieldByName("By"); by.Kind() == reflect.String {
		if by.String() != "" {
			name += " (" + by.String() + ")"
		}
		by.SetString(name)
	}
}
