package admission

import "context"

// turnsMax bounds the requests of one caller that gather their responses from many reads.
const turnsMax = 8

// Caller is one request, stream or connection of a caller. Only Await and Charge may run concurrently.
type Caller struct {
	Credentials
	gate     *CallerGate
	account  *account
	limiter  *limiter // nil: no limit
	queries  bool     // the caller has a place in limiter.queries
	held     []holding
	listener *listener
}

// holding is a caller's part of a budget.
type holding struct {
	budget *Budget
	Usage
}

// Reserve takes u from the caller's share of a budget until the caller leaves. It fails with TOO_MANY if the share is
// used up, and with OVERLOADED if the budget is.
func (c *Caller) Reserve(b *Budget, u Usage) error {
	if err := b.Reserve(c.account.key, u); err != nil {
		c.gate.refusals[c.account.key.Kind].Add(1)
		return err
	}
	c.hold(b, u)
	return nil
}

// Add is Reserve for what cannot be refused any more.
func (c *Caller) Add(b *Budget, u Usage) {
	b.add(c.account.key, u)
	c.hold(b, u)
}

func (c *Caller) hold(b *Budget, u Usage) {
	for i := range c.held {
		if h := &c.held[i]; h.budget == b {
			h.Usage = h.plus(u)
			return
		}
	}
	c.held = append(c.held, holding{b, u})
}

// TakeTurn waits until the caller may gather another response from many reads. If all did so at once, each would get a part of the
// caller's share of memory, and none would finish. It fails like Await. The caller must call end before it leaves.
func (c *Caller) TakeTurn(ctx context.Context) (end func(), _ error) {
	c.gate.mu.Lock()
	if c.account.turns == nil {
		c.account.turns = make(chan struct{}, turnsMax)
	}
	turns := c.account.turns
	c.gate.mu.Unlock()
	select {
	case turns <- struct{}{}:
		return func() { <-turns }, nil
	case <-ctx.Done():
		return nil, c.refuseOverRate()
	}
}

// Leave returns all that the caller holds. The Caller must not be used afterwards.
func (c *Caller) Leave() {
	for _, h := range c.held {
		h.budget.Release(c.account.key, h.Usage)
	}
	if c.queries {
		<-c.limiter.queries
	}
	g := c.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.listener != nil {
		g.listeners.remove(c)
	}
	delete(c.account.lasting, c)
	c.account.callers--
}

// Stay records that the caller has an event stream or a connection, so that it is listed until it leaves.
func (c *Caller) Stay() {
	c.gate.mu.Lock()
	defer c.gate.mu.Unlock()
	if c.account.lasting == nil {
		c.account.lasting = map[*Caller]struct{}{}
	}
	c.account.lasting[c] = struct{}{}
}
