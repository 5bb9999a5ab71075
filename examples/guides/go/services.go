// Package guides has the code of the manual in Go. Each file is named after its page, and the comments name the page's
// sections. This file has what the pages leave to you.
package guides

import (
	"context"
	"errors"
	"time"
)

// ErrDeclined is the bank's final refusal of a card.
var ErrDeclined = errors.New("declined")

// Bank charges a card once for each idempotency key, and returns a receipt.
type Bank interface {
	Charge(ctx context.Context, cents int, key string) (string, error)
}

// RefundingBank can also undo a charge. Receipt is the type that your bank's library returns.
type RefundingBank[Receipt any] interface {
	Charge(ctx context.Context, cents int, key string) (Receipt, error)
	Refund(ctx context.Context, receipt Receipt, key string) (string, error)
}

// Depot ships an order once for each idempotency key, and returns the parcel's label.
type Depot interface {
	Ship(ctx context.Context, order, key string) (string, error)
}

// ErrUnknownToken means that no account has the token.
var ErrUnknownToken = errors.New("unknown token")

// Account is a user, with the time of her login.
type Account struct {
	User string
	At   time.Time
}

// Accounts is your database of logins.
type Accounts interface {
	ByToken(ctx context.Context, token string) (Account, error)
}
