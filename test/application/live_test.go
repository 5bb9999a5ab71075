package application

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

type position struct{ X, Y float64 }

// keepLive returns hooks that give up value, and note what they get back.
func keepLive[T any](value T, resumed *[]string) handlers.LiveHooks[T] {
	return handlers.LiveHooks[T]{
		Freeze: func(string, handlers.Fence) (T, error) { return value, nil },
		Resume: func(_ string, _ uint64, got T, ok bool) { *resumed = append(*resumed, fmt.Sprint(got, ok)) },
	}
}

// In each case the first owner runs one build of an application, and the other nodes may run another.
func TestLiveStateIsTyped(t *testing.T) {
	var resumed []string
	positions := func(mux *handlers.Mux) { handlers.HandleLiveState(mux, keepLive(position{1, 2}, &resumed)) }
	texts := func(mux *handlers.Mux) { handlers.HandleLiveState(mux, keepLive("text", &resumed)) }
	bytes := func(mux *handlers.Mux) { handlers.HandleLiveState(mux, keepLive([]byte(`{"X":3}`), &resumed)) }
	for name, c := range map[string]struct {
		source, target func(*handlers.Mux)
		want           string
		gap            bool
	}{
		"same type":          {positions, positions, "{1 2} true", false},
		"bytes are as given": {bytes, positions, "{3 0} true", false},
		"does not decode":    {texts, positions, "{0 0} false", true},
	} {
		t.Run(name, func(t *testing.T) {
			resumed = nil
			builds := []func(*handlers.Mux){c.source, c.source, c.target, c.target} // the kit makes one Mux before those of its nodes
			register := func(mux *handlers.Mux) {
				builds[0](mux)
				builds = builds[1:]
			}
			run(t, register, func(t *testing.T, a *app) {
				s := a.Open("ada", baton.OpenOptions{ID: "s", Node: "n1"})
				moves := make(chan baton.Move, 1)
				s.OnMove(func(m baton.Move) { moves <- m })
				a.Move("s")
				if move := <-moves; move.Gap != c.gap || !slices.Equal(resumed, []string{c.want}) {
					t.Errorf("resumed with %q after %+v, want %q and a gap: %v", resumed, move, c.want, c.gap)
				}
			})
		})
	}
}
