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
