package recent

import (
	"fmt"
	"slices"
	"testing"
)

func TestOldestSessionIsForgotten(t *testing.T) {
	var s Sessions
	for i := range 2 * idsMax {
		s.Add("again")
		s.Add(fmt.Sprint(i))
	}
	ids := s.Select(func(string) bool { return true })
	if len(ids) != idsMax || !slices.Contains(ids, "again") || slices.Contains(ids, "0") {
		t.Errorf("the ids are %q", ids)
	}
}
