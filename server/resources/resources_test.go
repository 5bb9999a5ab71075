package resources

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestDefaultBudgetFitsItsMemory(t *testing.T) {
	for m := Memory(256 << 20); m <= 1<<40; m *= 2 {
		if needed := m.Needed(m.RedisBudget()); needed > uint64(m) {
			t.Errorf("%d MiB of memory get a budget that needs %d MiB", m>>20, needed>>20)
		}
	}
	if m := Memory(512 << 20); m.Needed(wire.RedisBudgetDefault) <= uint64(m) {
		t.Error("a small node has space for the budget of a large one")
	}
}
