package migrate

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"io"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// SnapshotVersion is the version of ConnectionState that this build writes and
	// accepts.
	SnapshotVersion = 1
	// SealKeyBytes is the size of the AES-256 key that encrypts the snapshots of moves. With random nonces, one key may
	// encrypt 2^32 snapshots.
	SealKeyBytes = 32
	// CursorsMax is the maximum number of cursors, and of connections, in the snapshot of a move. A cursor records the
	// last request answered and the last push sent for one client. A session cannot have more clients than
	// deduplication windows.
	CursorsMax = wire.ClientWindowsMax
	// clientIDBytesMax is the maximum length of a client instance's id in the snapshot of a move.
	clientIDBytesMax = 64
	// connectionTextBytesMax is the maximum length of each string in a wire.Connection, which describes a client's
	// connection in the snapshot of a move. The longest string is the identity: a certificate's role and name.
	connectionTextBytesMax = 128
	// StateEnvelopeBytesMax is how many bytes the snapshot of a move (wire.ConnectionState) allows for its fields other
	// than live state.
	StateEnvelopeBytesMax = 64 << 10
	// StateBytesMax is the maximum size of the snapshot of a move (wire.ConnectionState), encoded but not yet
	// encrypted.
	StateBytesMax = wire.LiveBytesMax + StateEnvelopeBytesMax

	// sealFormat is the version of the layout of a sealed (encrypted) snapshot. The layout is: this version in one
	// byte, the key's generation in eight bytes, a nonce, and the ciphertext with its tag.
	sealFormat    = 2
	sealHeadSize  = 1 + 8
	sealNonceSize = 12
	sealTagSize   = 16
	sealOverhead  = sealHeadSize + sealNonceSize + sealTagSize
	// SealedBytesMax is the maximum size of the snapshot of a move after Seal has encrypted it.
	SealedBytesMax = StateBytesMax + sealOverhead

	purposeSeal = "baton connection state 1: seal"
)

// Numbers of the repeated fields of ConnectionState.
const (
	cursorsField     protowire.Number = 8
	connectionsField protowire.Number = 15
	batchField       protowire.Number = 80
)

// SealKey is the key that encrypts the snapshots of moves, for one generation of the cluster's
// keyring.
type SealKey struct {
	Generation uint64
	Key        []byte // SealKeyBytes long
}

// Seal encodes and encrypts cs, the in-memory state of a session that a move's source sends to the target. The result
// can be decrypted only with the same key and the same binding b. The cluster, migration, session, source epoch and
// target in cs must match b. Seal also returns Digest(cs), which CommitPivot records. Only the cluster's nodes know the
// key; the sealed snapshot records the key's generation.
//
// Errors: SNAPSHOT_TOO_LARGE (the session cannot move; nothing is lost), SNAPSHOT_BAD (cs does not match b), INTERNAL
// (invalid key, or rand failed).
func Seal(key SealKey, b Binding, cs *wire.ConnectionState, rand io.Reader) (sealed []byte, digest uint64, err error) {
	if err := checkState(b, cs); err != nil {
		return nil, 0, err
	}
	size := proto.Size(cs)
	if size > StateBytesMax {
		return nil, 0, wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"connection state has %d bytes, at most %d can move; the session stays where it is", size, StateBytesMax)
	}
	aead, err := newSealer(key.Key)
	if err != nil {
		return nil, 0, err
	}
	out := make([]byte, sealHeadSize+sealNonceSize, size+sealOverhead)
	out[0] = sealFormat
	binary.BigEndian.PutUint64(out[1:], key.Generation)
	if _, err := io.ReadFull(rand, out[sealHeadSize:]); err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "cannot generate a nonce to seal a snapshot: %v", err)
	}
	out, err = proto.MarshalOptions{}.MarshalAppend(out, cs)
	if err != nil {
		return nil, 0, wire.Errorf(wire.Code_INTERNAL, "cannot encode connection state: %v", err)
	}
	// Encrypt in place, to avoid a second copy of megabytes of live state and to leave
	// no plaintext behind.
	head, plain := out[:sealHeadSize+sealNonceSize], out[sealHeadSize+sealNonceSize:]
	return aead.Seal(head, head[sealHeadSize:], plain, additionalData(key.Generation, b)), Digest(cs), nil
}

// SealedKeyGeneration returns the key generation in the header of a sealed snapshot. The value
// is not authenticated until Unseal succeeds. Errors: SNAPSHOT_TOO_LARGE, SNAPSHOT_BAD.
func SealedKeyGeneration(sealed []byte) (generation uint64, err error) {
	switch {
	case len(sealed) > SealedBytesMax:
		return 0, wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"sealed snapshot has %d bytes, the limit is %d", len(sealed), SealedBytesMax)
	case len(sealed) < sealOverhead:
		return 0, wire.Errorf(wire.Code_SNAPSHOT_BAD, "sealed snapshot is truncated at %d bytes", len(sealed))
	case sealed[0] != sealFormat:
		return 0, wire.Errorf(wire.Code_SNAPSHOT_BAD, "sealed snapshot has format %d, this node reads %d", sealed[0], sealFormat)
	}
	return binary.BigEndian.Uint64(sealed[1:]), nil
}

// Unseal decrypts a snapshot that was sealed with key for binding b, and returns the
// state and its digest. It does not retain sealed.
//
// Errors: SNAPSHOT_TOO_LARGE, SNAPSHOT_BAD (damaged, forged, or sealed with another key
// or binding), INTERNAL (invalid key).
func Unseal(key SealKey, b Binding, sealed []byte) (*wire.ConnectionState, uint64, error) {
	generation, err := SealedKeyGeneration(sealed)
	if err != nil {
		return nil, 0, err
	}
	aead, err := newSealer(key.Key)
	if err != nil {
		return nil, 0, err
	}
	rest := sealed[sealHeadSize:]
	plain, err := aead.Open(nil, rest[:sealNonceSize], rest[sealNonceSize:], additionalData(generation, b))
	if err != nil {
		return nil, 0, wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"cannot open sealed snapshot: it was damaged, or sealed with another key, or for another migration, session, epoch, target or cluster",
		)
	}
	cs, err := decodeState(plain)
	if err != nil {
		return nil, 0, err
	}
	if err := checkState(b, cs); err != nil {
		return nil, 0, err
	}
	return cs, Digest(cs), nil
}

// Digest returns a hash of all fields of cs. It does not hash the encoded bytes,
// because protobuf encoding is not canonical.
func Digest(cs *wire.ConnectionState) uint64 {
	buf := make([]byte, 0, 1024)
	buf = binary.BigEndian.AppendUint64(buf, uint64(cs.GetVersion()))
	buf = appendBytes(buf, cs.GetClusterId())
	buf = binary.BigEndian.AppendUint64(buf, cs.GetMigration())
	buf = appendString(buf, cs.GetSession())
	buf = binary.BigEndian.AppendUint64(buf, cs.GetSourceEpoch())
	buf = appendString(buf, cs.GetTarget())
	buf = binary.BigEndian.AppendUint64(buf, cs.GetChange())
	for _, c := range cs.GetCursors() {
		buf = appendBytes(buf, c.GetClient())
		buf = binary.BigEndian.AppendUint64(buf, c.GetAnswered())
		buf = binary.BigEndian.AppendUint64(buf, c.GetPushSent())
	}
	buf = binary.BigEndian.AppendUint64(buf, uint64(len(cs.GetCursors())))
	if cs.GetHasLive() {
		buf = append(buf, 1)
	} else {
		buf = append(buf, 0)
	}
	buf = appendConnections(buf, cs.GetConnections())
	buf = binary.BigEndian.AppendUint64(buf, uint64(len(cs.GetLive())))
	var d xxhash.Digest
	d.Reset()
	_, _ = d.Write(buf)
	_, _ = d.Write(cs.GetLive())
	digestBatch(&d, buf, cs.GetBatch())
	return d.Sum64()
}

func appendConnections(buf []byte, list []*wire.Connection) []byte {
	for _, c := range list {
		buf = appendBytes(buf, c.GetClient())
		buf = appendString(buf, c.GetIdentity())
		buf = appendString(buf, c.GetAlpn())
		t := c.GetTransport()
		for _, v := range [...]uint64{
			uint64(c.GetTlsVersion()), uint64(c.GetCipherSuite()),
			t.GetMinRttUs(), t.GetSmoothedRttUs(), t.GetLatestRttUs(),
			t.GetBytesSent(), t.GetBytesReceived(), t.GetPacketsLost(),
		} {
			buf = binary.BigEndian.AppendUint64(buf, v)
		}
	}
	return binary.BigEndian.AppendUint64(buf, uint64(len(list)))
}

// checkState returns an error if cs exceeds a limit or does not match b. Both Seal and
// Unseal call it.
func checkState(b Binding, cs *wire.ConnectionState) error {
	if n := len(cs.GetLive()); n > wire.LiveBytesMax {
		return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"live state has %d bytes, at most %d can move; the session stays where it is", n, wire.LiveBytesMax)
	}
	if n := len(cs.GetCursors()); n > CursorsMax {
		return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE, "connection state has %d cursors, the limit is %d", n, CursorsMax)
	}
	for _, c := range cs.GetCursors() {
		if n := len(c.GetClient()); n > clientIDBytesMax {
			return wire.Errorf(wire.Code_SNAPSHOT_BAD, "a cursor's client id has %d bytes, the limit is %d", n, clientIDBytesMax)
		}
	}
	if n := len(cs.GetConnections()); n > CursorsMax {
		return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE, "connection state has %d connections, the limit is %d", n, CursorsMax)
	}
	for _, c := range cs.GetConnections() {
		if n := max(len(c.GetClient()), len(c.GetIdentity()), len(c.GetAlpn())); n > connectionTextBytesMax {
			return wire.Errorf(
				wire.Code_SNAPSHOT_BAD,
				"a connection's client id, identity or protocol has %d bytes, the limit is %d",
				n,
				connectionTextBytesMax,
			)
		}
	}
	if err := checkBatch(cs.GetBatch()); err != nil {
		return err
	}
	switch {
	case cs.GetVersion() != SnapshotVersion:
		return wire.Errorf(wire.Code_SNAPSHOT_BAD, "connection state has version %d, this node reads %d", cs.GetVersion(), SnapshotVersion)
	case string(cs.GetClusterId()) != string(b.ClusterID),
		cs.GetMigration() != b.Migration,
		cs.GetSession() != b.Session,
		cs.GetSourceEpoch() != b.SourceEpoch,
		cs.GetTarget() != b.Target.GetWorker():
		return wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"connection state names another cluster, migration, session, epoch or target than this migration's",
		)
	}
	return nil
}

// decodeState decodes a ConnectionState. It checks the lengths of the repeated fields before it decodes them, because a
// small input could otherwise take much memory: an empty element has two bytes encoded, but a hundred decoded.
func decodeState(plain []byte) (*wire.ConnectionState, error) {
	var cursors, connections, sessions int
	for rest := plain; len(rest) > 0; {
		num, typ, n := protowire.ConsumeTag(rest)
		if n < 0 {
			return nil, wire.Errorf(wire.Code_SNAPSHOT_BAD, "cannot decode connection state: %v", protowire.ParseError(n))
		}
		m := protowire.ConsumeFieldValue(num, typ, rest[n:])
		if m < 0 {
			return nil, wire.Errorf(wire.Code_SNAPSHOT_BAD, "cannot decode connection state: %v", protowire.ParseError(m))
		}
		if num == cursorsField {
			if cursors++; cursors > CursorsMax {
				return nil, wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE, "connection state has more than %d cursors", CursorsMax)
			}
		}
		if num == connectionsField {
			if connections++; connections > CursorsMax {
				return nil, wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE, "connection state has more than %d connections", CursorsMax)
			}
		}
		if num == batchField {
			if sessions++; sessions > wire.MoveBatchMax {
				return nil, errBatchTooLarge()
			}
		}
		rest = rest[n+m:]
	}
	cs := &wire.ConnectionState{}
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(plain, cs); err != nil {
		return nil, wire.Errorf(wire.Code_SNAPSHOT_BAD, "cannot decode connection state: %v", err)
	}
	return cs, nil
}

// additionalData returns the additional authenticated data of a sealed snapshot.
func additionalData(generation uint64, b Binding) []byte {
	buf := make([]byte, 0, 256)
	buf = append(buf, purposeSeal...)
	buf = binary.BigEndian.AppendUint64(buf, generation)
	buf = appendBytes(buf, b.ClusterID)
	buf = binary.BigEndian.AppendUint64(buf, b.Migration)
	buf = appendString(buf, b.Session)
	buf = binary.BigEndian.AppendUint64(buf, b.SourceEpoch)
	return appendOwner(buf, b.Target)
}

func newSealer(key []byte) (cipher.AEAD, error) {
	if len(key) != SealKeyBytes {
		return nil, wire.Errorf(wire.Code_INTERNAL, "seal key has %d bytes, want %d", len(key), SealKeyBytes)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "seal key: %v", err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "seal key: %v", err)
	}
	return aead, nil
}
