// The code of docs/guides/background-work.md.

package guides

import (
	"errors"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// The methods of the cart and of the wallet.
var (
	Touch    = baton.Method[struct{}, struct{}]("touch")
	Pay      = baton.Method[struct{}, struct{}]("pay")
	Transfer = baton.Method[Payment, struct{}]("transfer")
	Give     = baton.Method[int, struct{}]("give")
)

// Alarms

// HandleAbandonment closes a cart that is unpaid an hour after its last use.
func HandleAbandonment(mux *handlers.Mux) {
	handlers.Handle(mux, Touch, func(tx *handlers.Tx, _ struct{}) (struct{}, error) {
		return struct{}{}, tx.SetAlarm("abandon", time.Now().Add(time.Hour), nil)
	})
	mux.OnAlarm(func(tx *handlers.Tx, name string, payload []byte) error {
		if _, paid := tx.Get("receipt"); name == "abandon" && !paid {
			return tx.Destroy()
		}
		return nil
	})
}

// Remind sets one alarm for each item.
func Remind(tx *handlers.Tx, id, text string, due time.Time) error {
	return tx.SetAlarm("remind/"+id, due, []byte(text))
}

// CancelReminder cancels the alarm of one item.
func CancelReminder(tx *handlers.Tx, id string) {
	tx.CancelAlarm("remind/" + id)
}

// StartPolling sets an alarm that repeats.
func StartPolling(tx *handlers.Tx) error {
	return tx.SetRecurringAlarm("poll", time.Now(), time.Minute, nil)
}

// Tasks

// HandlePayment charges the cart's sum in a task.
func HandlePayment(mux *handlers.Mux, bank Bank) {
	run := func(t *handlers.TaskCtx, sum int) (string, error) {
		result, err := bank.Charge(t, sum, t.IdempotencyKey()) // t is a context
		if errors.Is(err, ErrDeclined) {
			err = baton.AppError("declined", "")
		}
		return result, err
	}
	done := func(tx *handlers.Tx, result string, err error) error {
		if err == nil {
			return receipt.Set(tx, result)
		}
		if errors.Is(err, baton.AppError("declined", "")) {
			receipt.Delete(tx)
		}
		return nil
	}
	charge := handlers.Task(mux, "charge", run, done)

	handlers.Handle(mux, Pay, func(tx *handlers.Tx, _ struct{}) (struct{}, error) {
		sum, err := cents.Get(tx)
		if _, exists := tx.Get("receipt"); exists || err != nil {
			return struct{}{}, err
		}
		return struct{}{}, errors.Join(receipt.Set(tx, "pending"), charge.Start(tx, sum))
	})
}

// ReadAndChange shows how a task reads its session, and changes it through a call.
func ReadAndChange(t *handlers.TaskCtx) (sum int, latest []string, err error) {
	if sum, err = cents.Get(t); err != nil {
		return 0, nil, err
	}
	page, err := notes.Read(t, handlers.Span{Limit: 20, Reverse: true})
	if err != nil {
		return 0, nil, err
	}
	_, err = AddNote.Call(t, t, "asking the bank")
	return sum, page.Values(), err
}

// Report progress, and resume

// Translator translates one page.
type Translator func(page string) (string, error)

// Translate is a task that emits each page, and continues after the last checkpoint.
func (toFrench Translator) Translate(t *handlers.TaskCtx, pages []string) (next int, err error) {
	if _, err := t.Resume(&next); err != nil {
		return 0, err
	}
	for ; next < len(pages); next++ {
		french, err := toFrench(pages[next])
		if err != nil {
			return 0, err
		}
		if err := t.Emit(french); err != nil {
			return 0, err
		}
		if err := t.Checkpoint(next + 1); err != nil {
			return 0, err
		}
	}
	return next, nil
}

// StartChapter starts one of several tasks with the same name. Their keys tell them apart.
func StartChapter(tx *handlers.Tx, translation handlers.TypedTask[[]string], pages []string) error {
	return translation.WithKey("chapter-1").Start(tx, pages)
}

// CancelChapter cancels that task.
func CancelChapter(tx *handlers.Tx, translation handlers.TypedTask[[]string]) {
	translation.WithKey("chapter-1").Cancel(tx)
}

// Messages

// Payment names the owner of the receiving wallet.
type Payment struct {
	To    string `json:"to"`
	Coins int    `json:"coins"`
}

// HandleWallet moves coins to another session, and takes them back if they cannot arrive.
func HandleWallet(mux *handlers.Mux) {
	handlers.Handle(mux, Transfer, func(tx *handlers.Tx, p Payment) (struct{}, error) {
		if left, err := tx.Incr("coins", -int64(p.Coins)); err != nil || left < 0 || p.Coins <= 0 {
			return struct{}{}, baton.AppError("cannot_pay", "") // also undoes the Incr
		}
		return struct{}{}, Give.Send(tx, "wallet:"+p.To, p.Coins)
	})
	handlers.HandleInternal(mux, Give, func(tx *handlers.Tx, coins int) (struct{}, error) {
		_, err := tx.Incr("coins", int64(coins)) // tx.Sender() is the payer's session
		return struct{}{}, err
	})
	mux.OnUndeliverable(func(tx *handlers.Tx, m handlers.Message, why error) error {
		if m.Method != Give.Name() {
			return nil
		}
		coins, err := Give.DecodeRequest(m.Payload)
		if err == nil {
			_, err = tx.Incr("coins", int64(coins))
		}
		return err
	})
}

// GiveToNewWallet opens the receiver, if it does not exist.
func GiveToNewWallet(tx *handlers.Tx) error {
	return Give.Send(tx.Opening(handlers.NewSession{Identity: "bob"}), "wallet:bob", 5)
}

// The failure hook

// HandleFailures records an alarm or a task that has ended with an error.
func HandleFailures(mux *handlers.Mux) {
	mux.OnAlarmFailure(func(tx *handlers.Tx, name string, payload []byte, err error) error {
		if result, _ := tx.TaskResult(); result != nil { // a task's result handler has failed
			return tx.Put("unapplied/"+name, result)
		}
		return tx.Put("status", []byte("needs attention"))
	})
}
