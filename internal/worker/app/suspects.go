package app

import (
	"slices"
	"sync"
)

const (
	// isolateAfter is the number of lost apps after which a request runs in isolation, and lossesMax the
	// number after which it fails. Until then a loss also counts against the requests that merely ran
	// at the same time.
	isolateAfter = 2
	lossesMax    = 4
	// suspectsMax bounds the table. Entries remain if their callers give up.
	suspectsMax = 1 << 16
)

// suspects counts, for each request, the apps that were lost while they ran it. The counts outlast the
// time in which no app is connected, but not a move of the session.
type suspects struct {
	mu     sync.Mutex
	losses map[string][]pardon // one for each loss
}

// count returns the number of losses that have not been pardoned.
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
