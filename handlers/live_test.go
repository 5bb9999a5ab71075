package handlers

import (
	"math"
	"testing"

	"github.com/baton-cluster/baton"
)

func TestLiveStateThatCannotBeEncodedIsGivenBack(t *testing.T) {
	var back float64
	mux := NewMux()
	HandleLiveState(mux, LiveHooks[float64]{
		Freeze: func(string, Fence) (float64, error) { return math.Inf(1), nil },
		Resume: func(_ string, _ uint64, value float64, _ bool) { back = value },
	})
	if _, err := mux.live.freeze("s", Fence{}); baton.CodeOf(err) != baton.CodeBadPayload || !math.IsInf(back, 1) {
		t.Errorf("got %v, and the application has %v", err, back)
	}
}
