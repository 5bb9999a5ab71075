package app

import (
	"slices"
	"sync"
)

const (
	// A request may be the reason why its app has crashed. After isolateAfter apps were lost while they ran a request,
	// the request is isolated: the app runs such requests one at a time, and reports when each begins. After lossesMax
	// lost apps the request fails with APP_CRASHED. Before the isolation, a loss also counts against innocent requests
	// that ran at the same time.
	isolateAfter = 2
	lossesMax    = 4
	// suspectsMax bounds the requests whose lost apps a node counts. A bound is needed because a request's entry stays
	// behind if its caller gives up.
	suspectsMax = 1 << 16
)

// suspects counts, for each request, the apps that were lost while they ran the request, to find requests that crash
// their apps. The counts are in this node's memory: they survive while no app is connected, but do not move with the
// session.
type suspects struct {
	mu     sync.Mutex
	losses map[string][]pardon // by the request's idempotency key; one element for each lost app
}

// count returns how many apps were lost while they ran the request with the given idempotency key. A loss no longer
// counts once the app's process has connected again, because then only the network link had broken.
func (s *suspects) count(request string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	losses := slices.DeleteFunc(s.losses[request], pardon.isGranted)
	if len(losses) == 0 {
		delete(s.losses, request)
	} else {
		s.losses[request] = losses
	}
	return len(losses)
}

func (s *suspects) addLoss(request string, p pardon) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.losses == nil {
		s.losses = map[string][]pardon{}
	}
	if len(s.losses) >= suspectsMax && s.losses[request] == nil {
		for other := range s.losses { // a random entry
			delete(s.losses, other)
			break
		}
	}
	s.losses[request] = append(s.losses[request], p)
}

func (s *suspects) forget(request string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.losses, request)
}
