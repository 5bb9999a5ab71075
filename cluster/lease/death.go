package lease

import (
	"bytes"
	"crypto/sha256"
)

// Death is the proof that the process of an incarnation has ended (L7). The supervisor
// reveals the secret only after the process has exited.
type Death struct {
	Worker string
	Secret [32]byte
}

const (
	deathPrefix = "baton death "
	// workerBytesMax is an upper bound on the length of a worker id.
	workerBytesMax = 128
)

// Hash returns the nonce with which the incarnation is registered. The leader verifies
// a proof against this nonce in the log.
func (d Death) Hash() []byte {
	sum := sha256.Sum256(d.Encode())
	return sum[:]
}

// Encode returns the proof as a datagram.
func (d Death) Encode() []byte {
	return append(append([]byte(deathPrefix), d.Secret[:]...), d.Worker...)
}

// DecodeDeath parses a datagram, and reports whether it is a well-formed proof.
func DecodeDeath(datagram []byte) (d Death, ok bool) {
	rest, ok := bytes.CutPrefix(datagram, []byte(deathPrefix))
	if !ok || len(rest) <= len(d.Secret) || len(rest) > len(d.Secret)+workerBytesMax {
		return Death{}, false
	}
	d.Worker = string(rest[copy(d.Secret[:], rest):])
	return d, true
}
