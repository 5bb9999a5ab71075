package migrate

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
)

// TokenBytes is the size of a token: 256 random bits cannot be guessed.
const TokenBytes = 32

// HashBytes is the size of the result of HashToken, which consists of two SHA-256 sums. The first covers only the
// token. The second also covers the cluster, session, epoch, source and target. CheckToken can therefore tell a forged
// token from a real token that is presented in the wrong place.
const HashBytes = 2 * sha256.Size

// Token authorizes a client to connect to a migration's target before the pivot. The
// source sends it to the client; the log holds only its hash.
type Token [TokenBytes]byte

// Domain separation prefixes for the two halves of the hash.
const (
	purposePossess = "baton migration token 1: possession"
	purposeBind    = "baton migration token 1: binding"
)

// NewToken creates a token from rand. A read error is returned as INTERNAL.
func NewToken(rand io.Reader) (Token, error) {
	var t Token
	if _, err := io.ReadFull(rand, t[:]); err != nil {
		return Token{}, wire.Errorf(wire.Code_INTERNAL, "cannot generate a migration token: %v", err)
	}
	return t, nil
}

// HashToken returns the hash of tok that is stored in the log. It is HashBytes long and
// covers all arguments.
func HashToken(tok Token, clusterID []byte, session string, sourceEpoch uint64, source, target *wire.Owner) []byte {
	buf := make([]byte, 0, 512)
	buf = append(buf, purposePossess...)
	buf = append(buf, tok[:]...)
	possess := sha256.Sum256(buf)

	buf = append(buf[:0], purposeBind...)
	buf = append(buf, tok[:]...)
	buf = appendBytes(buf, clusterID)
	buf = appendString(buf, session)
	buf = binary.BigEndian.AppendUint64(buf, sourceEpoch)
	buf = appendOwner(buf, source)
	buf = appendOwner(buf, target)
	bind := sha256.Sum256(buf)
	return append(possess[:], bind[:]...)
}

// TokenState is the lifecycle state of a token.
type TokenState uint8

const (
	TokenGenerated TokenState = iota // created, but its migration has not begun
	TokenActive                      // its migration has begun
	TokenUsed                        // consumed by the pivot
	TokenExpired                     // past its migration's deadline
	TokenRevoked                     // its migration was aborted
)

// StateOfToken returns the state of the token of migration m at log time nowUS. m is
// nil if the log has no such migration.
func StateOfToken(m *wire.Migration, nowUS uint64) TokenState {
	switch m.GetPhase() {
	case wire.Phase_PHASE_UNSPECIFIED:
		return TokenGenerated
	case wire.Phase_PHASE_BEGUN:
		if nowUS >= m.GetDeadlineUs() {
			return TokenExpired
		}
		return TokenActive
	case wire.Phase_PHASE_PIVOTED, wire.Phase_PHASE_COMPLETED:
		return TokenUsed
	}
	return TokenRevoked
}

// CheckToken returns nil if tok is the token of migration m, and is still valid at log time nowUS. The binding b
// describes where the client presents the token, and must match m. m is nil if the log has no such migration.
// b.Migration is not compared, because the caller has looked up m by that id. CheckToken does not consume the token;
// the pivot does.
//
// Errors, in this order: TOKEN_UNKNOWN (forged, or of another migration), TOKEN_WRONG_SESSION, TOKEN_WRONG_EPOCH,
// TOKEN_WRONG_SOURCE, TOKEN_WRONG_TARGET, TOKEN_WRONG_CLUSTER, TOKEN_USED, TOKEN_REVOKED, TOKEN_EXPIRED. All
// comparisons run in constant time before any result is used, so that a client without the token learns only that its
// token is wrong.
func CheckToken(tok Token, b Binding, m *wire.Migration, nowUS uint64) error {
	got := HashToken(tok, b.ClusterID, b.Session, b.SourceEpoch, b.Source, b.Target)
	want := m.GetTokenHash()
	if len(want) != HashBytes {
		want = make([]byte, HashBytes) // matches no real hash
	}
	possess := subtle.ConstantTimeCompare(got[:sha256.Size], want[:sha256.Size])
	bound := subtle.ConstantTimeCompare(got[sha256.Size:], want[sha256.Size:])
	session := subtle.ConstantTimeCompare([]byte(b.Session), []byte(m.GetSession()))
	epoch := equalUint(b.SourceEpoch, m.GetSourceEpoch())
	source := equalOwner(b.Source, m.GetSource())
	target := equalOwner(b.Target, m.GetTarget())

	switch {
	case m == nil || possess != 1:
		return wire.Errorf(wire.Code_TOKEN_UNKNOWN, "no active migration has this token; attach with the session's secret")
	case session != 1:
		return wire.Errorf(wire.Code_TOKEN_WRONG_SESSION, "the token was made for another session")
	case epoch != 1:
		return wire.Errorf(wire.Code_TOKEN_WRONG_EPOCH, "the token was made for another epoch of the session; attach with its secret")
	case source != 1:
		return wire.Errorf(
			wire.Code_TOKEN_WRONG_SOURCE,
			"the token was made for a move from another node; attach with the session's secret",
		)
	case target != 1:
		return wire.Errorf(
			wire.Code_TOKEN_WRONG_TARGET,
			"the token was made for a move to another node, or to an earlier start of this one; attach with the session's secret",
		)
	case bound != 1: // all other fields match, so the cluster differs
		return wire.Errorf(wire.Code_TOKEN_WRONG_CLUSTER, "the token was made in another cluster")
	}
	switch StateOfToken(m, nowUS) {
	case TokenActive:
		return nil
	case TokenUsed:
		return wire.Errorf(wire.Code_TOKEN_USED, "the token was used: the session has moved; attach with its secret")
	case TokenExpired:
		return wire.Errorf(wire.Code_TOKEN_EXPIRED, "the token has expired with its migration; stay with the session's current owner")
	case TokenRevoked:
		return wire.Errorf(wire.Code_TOKEN_REVOKED, "the token was revoked: the move was aborted; stay with the session's current owner")
	}
	return wire.Errorf(wire.Code_TOKEN_UNKNOWN, "the token's migration has not begun")
}

func equalUint(a, b uint64) int {
	var x, y [8]byte
	binary.BigEndian.PutUint64(x[:], a)
	binary.BigEndian.PutUint64(y[:], b)
	return subtle.ConstantTimeCompare(x[:], y[:])
}

func equalOwner(a, b *wire.Owner) int {
	return subtle.ConstantTimeCompare([]byte(a.GetWorker()), []byte(b.GetWorker())) &
		equalUint(a.GetIncarnation(), b.GetIncarnation())
}
