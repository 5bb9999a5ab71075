package demo

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/cmd/node/chat"
)

func TestJudgeStream(t *testing.T) {
	for _, c := range []struct {
		name, received string
		billed         int
		whole, ok      bool
	}{
		{"sound", "a b c", 3, true, true},
		{"hole", "a c", 2, false, false},
		{"double", "a b b c", 4, false, false},
		{"order", "a c b", 3, false, false},
		{"cut short", "a b", 2, false, false},
		{"last token twice", "a b c c", 4, false, false},
		{"billed twice", "a b c", 6, true, false},
		{"token not billed", "a b c", 2, true, false},
	} {
		var received []chat.Token
		for word := range strings.FieldsSeq(c.received) {
			received = append(received, chat.Token{Text: word})
		}
		result, err := judgeStream([]string{"a", "b", "c"}, received, c.billed)
		if result.Whole != c.whole || (err == nil) != c.ok {
			t.Errorf("%s: %+v, %v", c.name, result, err)
		}
	}
}
