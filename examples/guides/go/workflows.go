// The code of docs/guides/workflows.md.

package guides

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// The methods of an order.
var (
	Place    = baton.Method[int, struct{}]("place")
	Approve  = baton.Method[bool, struct{}]("approve")
	MarkPaid = baton.Method[struct{}, struct{}]("markPaid")
	Status   = baton.Method[struct{}, string]("status")
)

var status = handlers.Key[string]("status")

// HandleOrder charges a card, waits three days for an approval, and then ships or refunds.
func HandleOrder[Receipt any](mux *handlers.Mux, bank RefundingBank[Receipt], depot Depot) {
	run := func(t *handlers.TaskCtx, cents int) (string, error) {
		receipt, err := handlers.Step(t, "charge", func(ctx context.Context, key string) (Receipt, error) {
			receipt, err := bank.Charge(ctx, cents, key)
			if errors.Is(err, ErrDeclined) {
				err = handlers.Permanent(err)
			}
			return receipt, err
		})
		if err != nil {
			return "", err
		}
		if _, err := handlers.Commit(t, "paid", MarkPaid, struct{}{}); err != nil {
			return "", err
		}

		ok, _, err := handlers.WaitFor[bool](t, "approval", 72*time.Hour)
		if err != nil {
			return "", err // always return this error: the task now waits
		}
		if !ok { // rejected, or false after the timeout
			_, err = handlers.Step(t, "refund", func(ctx context.Context, key string) (string, error) {
				return bank.Refund(ctx, receipt, key)
			})
			return "refunded", err
		}
		_, err = handlers.Step(t, "ship", func(ctx context.Context, key string) (string, error) {
			return depot.Ship(ctx, t.Session(), key)
		})
		return "shipped", err
	}
	checkout := handlers.Task(mux, "checkout", run, func(tx *handlers.Tx, result string, err error) error {
		if err != nil {
			result = "failed"
		}
		return status.Set(tx, result)
	})

	handlers.HandleInternal(mux, Approve, func(tx *handlers.Tx, ok bool) (struct{}, error) {
		return struct{}{}, checkout.Resolve(tx, "approval", ok)
	})
	handlers.Handle(mux, Place, func(tx *handlers.Tx, cents int) (struct{}, error) {
		if cents <= 0 {
			return struct{}{}, baton.AppError("bad_sum", "the sum must be positive")
		}
		if _, isPlaced := tx.Get("status"); isPlaced {
			return struct{}{}, nil
		}
		return struct{}{}, errors.Join(status.Set(tx, "placed"), checkout.Start(tx, cents))
	})
	handlers.HandleInternal(mux, MarkPaid, func(tx *handlers.Tx, _ struct{}) (struct{}, error) {
		return struct{}{}, status.Set(tx, "paid")
	})
	handlers.HandleRead(mux, Status, func(v *handlers.View, _ struct{}) (string, error) {
		return status.Get(v)
	})
}

// Action is the work of one step. It passes the idempotency key to the other system.
type Action = func(ctx context.Context, key string) (string, error)

// Handle a step that fails

// ShipOrRefund undoes the charge if the order cannot be shipped.
func ShipOrRefund(t *handlers.TaskCtx, ship, refund Action) (result string, err error) {
	if _, err = handlers.Step(t, "ship", ship); err != nil {
		_, err = handlers.Step(t, "refund", refund) // does not run if "ship" will be retried
		return "refunded", err
	}
	return "shipped", nil
}

// ShipAndRemind runs two steps together, and then sleeps between reminders.
func ShipAndRemind(t *handlers.TaskCtx, ship, mail Action) (string, error) {
	var label string
	if err := handlers.All(t, handlers.GroupStep("ship", ship, &label), handlers.GroupStep("mail", mail, nil)); err != nil {
		return "", err
	}
	for week := 1; week <= 4; week++ {
		if err := handlers.Sleep(t, fmt.Sprint("week-", week), 7*24*time.Hour); err != nil {
			return "", err
		}
		if _, err := handlers.Step(t, fmt.Sprint("remind-", week), mail); err != nil {
			return "", err
		}
	}
	return label, nil
}
