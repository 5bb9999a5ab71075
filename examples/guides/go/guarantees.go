// The code of docs/concepts/guarantees.md.

package guides

import (
	"github.com/baton-cluster/baton/handlers"
)

// Change another system once

// Plan charges for a subscription. Each repeat of its alarm or task gives the bank the same idempotency key.
type Plan struct{ Bank Bank }

// Renew is a handler for Mux.OnAlarm.
func (p Plan) Renew(tx *handlers.Tx, name string, payload []byte) error {
	_, err := p.Bank.Charge(tx.Context(), 900, tx.Fence().IdempotencyKey())
	return err
}

// Charge is a function for handlers.Task.
func (p Plan) Charge(t *handlers.TaskCtx, cents int) (string, error) {
	return p.Bank.Charge(t, cents, t.IdempotencyKey())
}
