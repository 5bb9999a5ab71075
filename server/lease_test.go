package server

import (
	"testing"

	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/internal/wire"
)

func TestLiveProcessIsNotTakenForANewOne(t *testing.T) {
	const incarnation = 7
	for name, c := range map[string]struct {
		there *wire.WhereResp
		want  director.PortFinding
	}{
		"it runs":                     {&wire.WhereResp{Incarnation: 7}, director.PortInconclusive},
		"it awaits its registration":  {&wire.WhereResp{GivenUp: 5, Registering: true}, director.PortInconclusive},
		"it has registered again":     {&wire.WhereResp{Incarnation: 9}, director.PortInconclusive},
		"it has given up":             {&wire.WhereResp{GivenUp: 7, Registering: true}, director.PortGivenUp},
		"another process has started": {&wire.WhereResp{}, director.PortRefuses},
	} {
		c.there.Self = true
		if got := judgeResponse(c.there, incarnation); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
