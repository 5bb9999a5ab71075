package check

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// inTurn returns operations on items that follow each other. Each is a kind, an argument and a result; the result "?"
// stands for an unknown outcome.
func inTurn(steps ...[3]string) (ops []history.Op) {
	for i, s := range steps {
		op := history.Op{
			Session: "s",
			Key:     history.ItemsKey,
			Kind:    history.Kind(s[0]),
			Arg:     s[1],
			Ret:     s[2],
			Call:    int64(2 * i),
			Return:  int64(2*i + 1),
			Outcome: history.OK,
		}
		if op.Ret == "?" {
			op.Ret, op.Outcome = "", history.Unknown
		}
		ops = append(ops, op)
	}
	return ops
}

func TestItemsAreLinearizable(t *testing.T) {
	for look, valid := range map[string]bool{
		"1 2 2=y | b=w":     true,
		"2 3 3=z 2=y | b=w": true,
		"2 2 2=y 1=x | b=w": false, // a trimmed item
		"1 2 2=y |":         false, // the map of an earlier moment
		"1 2 2=y | a=v b=w": false,
		"2 3 3=y 2=y | b=w": false,
	} {
		ops := inTurn(
			[3]string{"append", "x", "1"},
			[3]string{"append", "y", "2"},
			[3]string{"append", "z", "?"},
			[3]string{"trim", "1"},
			[3]string{
				"set-item",
				"a=v",
			},
			[3]string{"clear-map"},
			[3]string{"delete-item", "a", "false"},
			[3]string{"set-item", "b=w"},
			[3]string{"look", "", look},
		)
		if bad := Linear(ops, time.Minute); (len(bad) == 0) != valid {
			t.Errorf("%q: %v", look, bad)
		}
	}
}

func TestListLedger(t *testing.T) {
	ops := inTurn([3]string{"append", "x", "1"}, [3]string{"append", "y", "2"}, [3]string{"append", "z", "?"}, [3]string{"trim", "1", "?"})
	for want, final := range map[string]map[int]string{
		"": {2: "y", 3: "z"}, "lost": {3: "z"}, "duplicated": {2: "y", 3: "y"}, "invented": {2: "y", 3: "w"}, "gap": {1: "x", 2: "y"},
	} {
		got := ""
		if _, bad := List("s", ops, final, 3); len(bad) > 0 {
			got = bad[0].Check
		}
		if got != want {
			t.Errorf("%v: %q, want %q", final, got, want)
		}
	}
}
