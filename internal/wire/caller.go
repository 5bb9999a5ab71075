package wire

// CallerKind is the way in which a caller is told apart from others.
type CallerKind uint8

// The kinds of callers.
const (
	CallerNode    CallerKind = iota // the application on a node
	CallerToken                     // the holder of an API token: a back end, an app or a viewer of the dashboard
	CallerUser                      // a user with an identity
	CallerAddress                   // all anonymous clients of one address
	CallerKinds                     // the number of kinds
)

func (k CallerKind) String() string { return [...]string{"node", "token", "user", "address"}[k] }

// CallerKey identifies a caller. Whatever has the same key shares its limits and its turns (P9).
type CallerKey struct {
	Kind CallerKind
	Name string // of the token or the user, or the bytes of the address
}

// Key returns the key of the token's holders.
func (t *APIToken) Key() CallerKey { return CallerKey{CallerToken, t.GetName()} }

// Key returns the key of the grant's user, or of its address if it is anonymous.
func (g *Grant) Key() CallerKey {
	if name := g.GetIdentity(); name != "" {
		return CallerKey{CallerUser, name}
	}
	return CallerKey{CallerAddress, string(g.GetAddress())}
}

// Key returns the caller's key. A nil caller is the application on a node.
func (c *ExternalCaller) Key() CallerKey {
	switch {
	case c == nil:
		return CallerKey{}
	case c.Backend:
		return CallerKey{CallerToken, c.Credential}
	case c.Credential != "":
		return CallerKey{CallerUser, c.Credential}
	}
	return c.Grant.Key()
}

// UserKey returns the key of the user with an identity, or the zero key if the identity is empty.
func UserKey(identity string) CallerKey {
	if identity == "" {
		return CallerKey{}
	}
	return CallerKey{CallerUser, identity}
}

// IsZero reports whether k names nobody, which stands for the application.
func (k CallerKey) IsZero() bool { return k.Kind == CallerNode }

// Encode returns the key as the log stores it: a byte for the kind, and the name. It returns nil for the zero key.
func (k CallerKey) Encode() []byte {
	if k.IsZero() {
		return nil
	}
	return append(append(make([]byte, 0, 1+len(k.Name)), byte(k.Kind)), k.Name...)
}

// DecodeCallerKey is the inverse of Encode. It returns the zero key for malformed input.
func DecodeCallerKey(b []byte) CallerKey {
	if len(b) == 0 || b[0] == byte(CallerNode) || b[0] >= byte(CallerKinds) {
		return CallerKey{}
	}
	return CallerKey{CallerKind(b[0]), string(b[1:])}
}

// Caller returns the user or the anonymous address whose work has set the timer, or the user who has opened its stream.
// It returns the zero key for the work of a node, a back end or a tick. The key serves for accounting, and gives no rights.
func (t *Timer) Caller() CallerKey {
	if stream := t.GetState().GetStream(); stream != nil {
		return UserKey(stream.GetIdentity())
	}
	return DecodeCallerKey(t.GetUser())
}

// Caller returns the user or the anonymous address for whom the message counts, or the zero key.
func (m *Message) Caller() CallerKey { return DecodeCallerKey(m.GetUser()) }

// UnknownUser is the value of Write.user for a tick, a signal, a save, an alarm or a leave hook that names no user. Unlike
// the work of a back end, any member may have caused it. It decodes as the zero key.
const UnknownUser = "\x00"
