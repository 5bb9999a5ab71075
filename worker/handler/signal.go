package handler

import (
	"bytes"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/room"
)

// SignalsMax bounds the signals of one run of a handler.
const SignalsMax = 128

// SendSignal sends the session's clients a signal, a message that is not stored and may be dropped, after this
// handler's Write has committed. The parameter to is the id of the receiving member or tab, or "" for all clients.
// SendSignal fails like room.NewSignal, or with TOO_MANY beyond SignalsMax signals.
func (tx *Tx) SendSignal(to, name string, payload []byte) error {
	signal, err := room.NewSignal(to, name, bytes.Clone(payload))
	tx.mu.Lock()
	defer tx.mu.Unlock()
	switch {
	case err != nil:
		return err
	case tx.ended:
		return errEnded
	case len(tx.signals) == SignalsMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a handler sends at most %d signals", SignalsMax)
	}
	tx.signals = append(tx.signals, signal)
	return nil
}

// Signals returns the signals of a handler that has returned.
func (tx *Tx) Signals() []room.Addressed { return tx.signals }
