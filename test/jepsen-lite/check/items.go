package check

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// MapKeys holds the keys of a session's map, one letter each.
const MapKeys = "abcd"

// items is a session's list and map, as far as a Look shows them.
type items struct {
	trimmed, last int
	tail          [control.LookItems]string // by number, modulo its length
	values        [len(MapKeys)]string      // empty if the map lacks the key
}

// itemsModel checks a list and a map as one object, so a Look must see both at one moment.
var itemsModel = porcupine.Model{
	Init: func() any { return items{} },
	Step: func(state, input, _ any) (bool, any) {
		s, op := state.(items), input.(*history.Op)
		ret := s.apply(op)
		return op.Outcome == history.Unknown || op.Ret == ret, s
	},
	DescribeOperation: describe,
}

// apply returns the operation's result.
func (s *items) apply(op *history.Op) string {
	switch op.Kind {
	case history.Append:
		s.last++
		s.tail[s.last%len(s.tail)] = op.Arg
		return strconv.Itoa(s.last)
	case history.Trim:
		n, _ := strconv.Atoi(op.Arg)
		s.trimmed = max(s.trimmed, min(n, s.last))
	case history.SetItem:
		key, value, _ := strings.Cut(op.Arg, "=")
		s.values[strings.Index(MapKeys, key)] = value
	case history.DeleteItem:
		value := &s.values[strings.Index(MapKeys, op.Arg)]
		had := *value != ""
		*value = ""
		return strconv.FormatBool(had)
	case history.ClearMap:
		clear(s.values[:])
	case history.Look:
		return s.look()
	}
	return ""
}

func (s *items) look() string {
	text := fmt.Sprint(s.last-s.trimmed, s.last)
	for n := s.last; n > max(s.trimmed, s.last-len(s.tail)); n-- {
		text += fmt.Sprintf(" %d=%s", n, s.tail[n%len(s.tail)])
	}
	text += " |"
	for i, value := range s.values {
		if value != "" {
			text += fmt.Sprintf(" %c=%s", MapKeys[i], value)
		}
	}
	return text
}

// List checks all items of a list against its appends and trims. final holds its values by number, and last is the
// number of its last item. Each acknowledged value that no trim may have removed is there under its number, and no value
// is there twice or from nowhere.
func List(session string, ops []history.Op, final map[int]string, last int) (Counts, []Violation) {
	c := Tally(ops)
	var out []Violation
	complain := func(check, format string, args ...any) {
		out = append(out, Violation{Check: check, Session: session, Detail: fmt.Sprintf(format, args...)})
	}
	mayBeTrimmed, appended := 0, map[string]bool{}
	for i := range ops {
		if op := &ops[i]; op.Kind == history.Trim {
			n, _ := strconv.Atoi(op.Arg)
			mayBeTrimmed = max(mayBeTrimmed, n)
		}
	}
	for i := range ops {
		op := &ops[i]
		if op.Kind != history.Append || op.Outcome == history.Fail {
			continue
		}
		appended[op.Arg] = true
		n, _ := strconv.Atoi(op.Ret)
		if got, has := final[n]; op.Outcome == history.OK && got != op.Arg && (has || n > mayBeTrimmed) {
			c.Lost++
			complain("lost", "%s was acknowledged as item %d, which is %q", op.Arg, n, got)
		}
	}
	seen := map[string]bool{}
	for n, value := range final {
		switch _, hasNext := final[n+1]; {
		case seen[value]:
			c.Duplicated++
			complain("duplicated", "%s is in the list twice", value)
		case !appended[value] || n > last:
			complain("invented", "item %d, %s, was never appended", n, value)
		case n < last && !hasNext:
			complain("gap", "the list lacks item %d", n+1)
		}
		seen[value] = true
	}
	return c, ordered(out)
}
