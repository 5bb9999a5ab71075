package handler

import (
	"bytes"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/room"
)

// SignalsMax bounds the signals of one run of a handler.
const SignalsMax = 128

// SendSignal sends a signal when this handler's Write has committed. It fails like room.NewSignal, or with TOO_MANY.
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
