package connlimit

import (
	"net"
	"slices"
	"sync"
)

// Set holds up to Max connections. It makes space for a new connection, as a refusal would let one
// peer with idle connections shut out all others. Operations take time in proportion to Max.
type Set struct {
	Max int

	mu      sync.Mutex
	members []member // oldest first
}

type member struct {
	conn   net.Conn
	source *source
}

// source is shared by the connections of one host.
type source struct {
	host  string
	conns int
}

// Add adds a connection. If the set is full, it closes and returns the oldest connection of the
// host that has the most; otherwise it returns nil.
func (s *Set) Add(c net.Conn) (evicted net.Conn) {
	if evicted = s.add(c); evicted != nil {
		_ = evicted.Close()
	}
	return evicted
}

func (s *Set) add(c net.Conn) (evicted net.Conn) {
	host := AddressOf(c.RemoteAddr().String())
	s.mu.Lock()
	defer s.mu.Unlock()
	from := &source{host: host}
	if i := slices.IndexFunc(s.members, func(m member) bool { return m.source.host == host }); i >= 0 {
		from = s.members[i].source
	}
	from.conns++
	if s.members = append(s.members, member{c, from}); len(s.members) <= s.Max {
		return nil
	}
	victim := 0
	for i, m := range s.members {
		if m.source.conns > s.members[victim].source.conns {
			victim = i
		}
	}
	evicted = s.members[victim].conn
	s.removeAt(victim)
	return evicted
}

// Remove removes a connection, if the set has it.
func (s *Set) Remove(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.members, func(m member) bool { return m.conn == c }); i >= 0 {
		s.removeAt(i)
	}
}

func (s *Set) removeAt(i int) {
	s.members[i].source.conns--
	s.members = slices.Delete(s.members, i, i+1)
}
