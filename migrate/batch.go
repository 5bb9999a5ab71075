package migrate

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// BatchedLiveBytesMax is the most live state that a session may have to move in a batch, which is one migration for
	// many sessions. A session with more live state moves alone.
	BatchedLiveBytesMax = 16 << 10
	// BatchedClientsMax bounds the clients, attached or not, of a session in a batch, which is one migration for many
	// sessions. A single command changes the owner of all those sessions. The limit keeps that command within one log
	// entry, and its result within one frame.
	BatchedClientsMax = 16

	purposeSessionToken = "baton migration token 1: session of a batch"
)

// PartOf returns a migration record for one session of m, a migration that moves a batch of sessions. The record has
// the id, source, target, phase and deadline of m, and the given session and source epoch. It lets the code for single
// moves handle that session, and is not stored in the log.
func PartOf(m *wire.Migration, session string, epoch uint64) *wire.Migration {
	return &wire.Migration{
		Id: m.GetId(), Session: session, SourceEpoch: epoch, Source: m.GetSource(), Target: m.GetTarget(),
		Phase: m.GetPhase(), DeadlineUs: m.GetDeadlineUs(),
	}
}

// SessionToken derives the token for the clients of one session from the token of a migration that moves a batch of
// sessions. Only nodes know batchToken, so a client cannot derive the token of another session (H12).
func SessionToken(batchToken []byte, session string) Token {
	buf := make([]byte, 0, 256)
	buf = append(buf, purposeSessionToken...)
	buf = appendString(buf, session)
	return sha256.Sum256(appendBytes(buf, batchToken))
}

// BatchClient joins a client's instance id and its session's id into one name. The requests between nodes that move a
// batch of sessions list clients by such names, because clients of different sessions may have the same instance id.
func BatchClient(instance []byte, session string) []byte {
	name := make([]byte, 0, len(instance)+len(session))
	return append(append(name, instance...), session...)
}

// SplitBatchClient splits a name that BatchClient has returned into the client's instance id and the session's id.
func SplitBatchClient(name []byte) (instance []byte, session string) {
	n := min(len(name), wire.IDBytes)
	return name[:n], string(name[n:])
}

// checkBatch returns SNAPSHOT_TOO_LARGE if the snapshot of a batch has too many sessions, or a session with too much
// live state or too many clients.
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

// digestBatch writes all fields of each session's state in batch to the hash d. It uses buf as scratch space.
func digestBatch(d *xxhash.Digest, buf []byte, batch []*wire.BatchedState) {
	for _, s := range batch {
		p := s.GetPivot()
		buf = appendString(buf[:0], p.GetSession())
		for _, v := range [...]uint64{p.GetEpoch(), p.GetChange(), uint64(len(p.GetWarm()))} {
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
