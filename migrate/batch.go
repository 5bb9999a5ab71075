package migrate

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// BatchedLiveBytesMax bounds the live state of a session that moves in a batch.
	BatchedLiveBytesMax = 16 << 10
	// BatchedClientsMax bounds the clients, attached or not, of a session that moves in a batch. So the pivot fits a log
	// entry, and its result a frame.
	BatchedClientsMax = 16

	purposeSessionToken = "baton migration token 1: session of a batch"
)

// PartOf returns what the batch m is for one of its sessions: a migration of that session alone, with the id of the batch.
func PartOf(m *wire.Migration, session string, epoch uint64) *wire.Migration {
	return &wire.Migration{
		Id: m.GetId(), Session: session, SourceEpoch: epoch, Source: m.GetSource(), Target: m.GetTarget(),
		Phase: m.GetPhase(), DeadlineUs: m.GetDeadlineUs(),
	}
}

// SessionToken returns the token for the clients of one session of a batch. Only nodes know the token of the batch, so a
// client cannot derive that of another session (H12).
func SessionToken(batchToken []byte, session string) Token {
	buf := make([]byte, 0, 256)
	buf = append(buf, purposeSessionToken...)
	buf = appendString(buf, session)
	return sha256.Sum256(appendBytes(buf, batchToken))
}

// BatchClient returns the name of a client in the calls of a batch. An instance alone could be that of several sessions.
func BatchClient(instance []byte, session string) []byte {
	name := make([]byte, 0, len(instance)+len(session))
	return append(append(name, instance...), session...)
}

// SplitBatchClient undoes BatchClient.
func SplitBatchClient(name []byte) (instance []byte, session string) {
	n := min(len(name), wire.IDBytes)
	return name[:n], string(name[n:])
}

// checkBatch returns an error if the states of a batch exceed a limit.
func checkBatch(batch []*wire.BatchedState) error {
	if len(batch) > wire.MoveBatchMax {
		return errBatchTooLarge()
	}
	for _, s := range batch {
		if len(s.GetLive()) > BatchedLiveBytesMax || len(s.GetPivot().GetWarm()) > BatchedClientsMax {
			return wire.Errorf(
				wire.Code_SNAPSHOT_TOO_LARGE,
				"a session of the batch has more than %d bytes of live state, or more than %d clients",
				BatchedLiveBytesMax,
				BatchedClientsMax,
			)
		}
	}
	return nil
}

func errBatchTooLarge() error {
	return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE, "the batch has more than %d sessions", wire.MoveBatchMax)
}

// digestBatch adds all fields of a batch's states to d. It overwrites buf.
func digestBatch(d *xxhash.Digest, buf []byte, batch []*wire.BatchedState) {
	for _, s := range batch {
		p := s.GetPivot()
		buf = appendString(buf[:0], p.GetSession())
		for _, v := range [...]uint64{p.GetEpoch(), p.GetChange(), s.GetStreamsSince(), uint64(len(p.GetWarm()))} {
			buf = binary.BigEndian.AppendUint64(buf, v)
		}
		for _, client := range p.GetWarm() {
			buf = appendBytes(buf, client)
		}
		if s.GetHasLive() {
			buf = append(buf, 1)
		} else {
			buf = append(buf, 0)
		}
		buf = appendBytes(buf, s.GetLive())
		_, _ = d.Write(buf)
	}
}
