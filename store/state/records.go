package state

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// An idempotency record names its session by the first epoch, which is never used again (S1). So the end of a session
// makes its records unreachable without any work (S6), and they are removed when they expire.
//
// The records of a back end are the exception. A back end may open a session implicitly, so the repeat of a call that
// has closed the session must still find its record. A ticket fits a later session that has the same secret. Its holder
// must not see the replies of another session, so there its records refuse their calls.

const (
	// RecordLifeUS is wire.RecordLife in the time of entries, so that a jump of log time does not shorten it (S12).
	RecordLifeUS = uint64(wire.RecordLife / time.Microsecond)

	// MessageEarlierSession is the reply's message for a ticket's call that ran in an earlier session of the same id.
	MessageEarlierSession = "the call ran in an earlier session with this id: use a new idempotency key for a new call"
)

// Record is the outcome of a call that had an idempotency key.
type Record struct {
	Session    string
	FirstEpoch uint64
	UntilUS    uint64
	// These are the fields of a wire.KeyedCall.
	KeyHigh, KeyLow, Share, Digest, Secret uint64

	Code    wire.Code
	Message string
	Payload []byte

	// Overdraft is set if the record of a deletion was stored although a budget had no room for it.
	Overdraft bool
}

// Records holds the idempotency records.
var Records = table.Declare(&table.Table[Record]{
	ID: 42, Name: "idempotency records", Travels: true,
	Key: func(k table.Key, v *Record) table.Key {
		return recordKey(k, v.Session, scopeOf(v.FirstEpoch, v.Share), v.KeyHigh, v.KeyLow)
	},
	Code: func(v *Record, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			v.Session, key = CutSessionKey(key)
			_, key = key.CutUint()
			v.KeyHigh, key = key.CutUint()
			v.KeyLow, _ = key.CutUint()
		}
		for _, p := range [...]*uint64{&v.FirstEpoch, &v.UntilUS, &v.Share, &v.Digest, &v.Secret} {
			c.Uint(p)
		}
		c.Bytes(&v.Payload)
		codeErrorCode(c, &v.Code)
		c.String(&v.Message)
		c.Bool(&v.Overdraft)
	},
	Charge:  (*Record).charge,
	Expiry:  &table.Expiry[Record]{Clock: table.EntryTime, At: func(v *Record) *uint64 { return &v.UntilUS }, GraceUS: 1},
	Indexes: []*table.Index[Record]{recordsBySecret},
	Sums:    []*table.Sum[Record]{recordsOfShare, recordsOfCaller, allRecords, overdraftOfCaller},
})

var (
	recordsBySecret = &table.Index[Record]{ID: 43, Key: func(k table.Key, v *Record) table.Key {
		if v.Secret == 0 {
			return nil
		}
		return k.Uint(v.Secret).Uint(v.KeyHigh).Uint(v.KeyLow).Uint(v.FirstEpoch)
	}}
	// recordsOfShare has the bytes of one credential's records in one session.
	recordsOfShare = &table.Sum[Record]{ID: 44, Term: func(k table.Key, v *Record) (table.Key, table.Counts) {
		return k.Uint(v.FirstEpoch).Uint(v.Share), table.Counts{int64(v.charge())}
	}}
	// recordsOfCaller has the bytes of one caller's records in all sessions, including ended sessions.
	recordsOfCaller = &table.Sum[Record]{ID: 45, Term: func(k table.Key, v *Record) (table.Key, table.Counts) {
		return k.Uint(v.Share), table.Counts{int64(v.charge())}
	}}
	// overdraftOfCaller has the bytes of one caller's records with Overdraft.
	overdraftOfCaller = &table.Sum[Record]{ID: 151, Term: func(k table.Key, v *Record) (table.Key, table.Counts) {
		if !v.Overdraft {
			return nil, table.Counts{}
		}
		return k.Uint(v.Share), table.Counts{int64(v.charge())}
	}}
	allRecords = &table.Sum[Record]{
		ID:   46,
		Term: func(k table.Key, v *Record) (table.Key, table.Counts) { return k, table.Counts{1, int64(v.charge())} },
	}
)

// scopeOf returns the first epoch of the session in which a credential's records hold, or 0 for all sessions of the id.
func scopeOf(firstEpoch, share uint64) uint64 {
	if wire.IsShareOfBackend(share) {
		return 0
	}
	return firstEpoch
}

func recordKey(k table.Key, session string, scope, high, low uint64) table.Key {
	return SessionKey(k, session).Uint(scope).Uint(high).Uint(low)
}

func (v *Record) charge() int { return len(v.Message) + len(v.Payload) + wire.RecordOverheadBytes }

// RecordCharge returns the bytes that the record of a reply counts against the byte budget.
func RecordCharge(reply *wire.Reply) int {
	return (&Record{Message: reply.GetMessage(), Payload: reply.GetPayload()}).charge()
}

// AllowsOverdraft reports whether the record of a deletion may be stored beyond a budget. The record must be small, and
// each caller has an allowance of the size of its share.
func (r *Reader) AllowsOverdraft(k *wire.KeyedCall, reply *wire.Reply) bool {
	charge := RecordCharge(reply)
	used := int(overdraftOfCaller.Get(r, table.NewKey().Uint(k.GetShare()))[0])
	return r.FeatureLevel() >= 2 && charge <= wire.OverdraftRecordBytesMax && used+charge <= k.ShareBytes()
}

// RecordReply records a reply under its idempotency key. For overdraft see Record.
func (tx *Tx) RecordReply(session string, firstEpoch uint64, k *wire.KeyedCall, reply *wire.Reply, overdraft bool) {
	tx.buffers.record = Record{
		Session: session, FirstEpoch: firstEpoch, UntilUS: tx.EntryTimeUS() + RecordLifeUS,
		KeyHigh: k.GetKeyHigh(), KeyLow: k.GetKeyLow(), Share: k.GetShare(), Digest: k.GetDigest(), Secret: k.GetSecret(),
		Code: reply.GetCode(), Message: reply.GetMessage(), Payload: reply.GetPayload(), Overdraft: overdraft,
	}
	Records.Put(tx, &tx.buffers.record)
}

// Record returns the record that holds for a call in the session with an id and a first epoch, or nil.
func (r *Reader) Record(session string, firstEpoch uint64, k *wire.KeyedCall) *Record {
	return Records.Get(r, recordKey(table.NewKey(), session, scopeOf(firstEpoch, k.GetShare()), k.GetKeyHigh(), k.GetKeyLow()))
}

// ShareBytes returns the bytes of a credential's records in the session with a first epoch.
func (r *Reader) ShareBytes(firstEpoch, share uint64) int {
	return int(recordsOfShare.Get(r, table.NewKey().Uint(firstEpoch).Uint(share))[0])
}

// isShareFull reports whether new keys of k's credential are refused.
func (r *Reader) isShareFull(firstEpoch uint64, k *wire.KeyedCall) bool {
	quota := r.quotaOfShare(k.GetShare()).GetBytes()
	return r.ShareBytes(firstEpoch, k.GetShare()) >= k.ShareBytes() ||
		quota > 0 && uint64(recordsOfCaller.Get(r, table.NewKey().Uint(k.GetShare()))[0]) >= max(quota, wire.ClientShareBytes)
}

// quotaOfShare returns the quota of the caller that has a share, or nil.
func (r *Reader) quotaOfShare(share uint64) *wire.Quota {
	switch {
	case wire.IsShareOfBackend(share):
		return r.apiTokens.quotas[share]
	case wire.IsShareOfAddress(share):
		return r.cluster.GetAddressQuota()
	}
	return r.cluster.GetIdentityQuota()
}

// ranInEarlierSession reports whether a ticket's call has a record in any session with the ticket's secret.
func (r *Reader) ranInEarlierSession(k *wire.KeyedCall) bool {
	if k.GetSecret() == 0 {
		return false
	}
	_, found := recordsBySecret.First(r, table.Range{Prefix: table.NewKey().Uint(k.GetSecret()).Uint(k.GetKeyHigh()).Uint(k.GetKeyLow())})
	return found
}

// LookUpKey returns the recorded reply to a call in the session with an id and a first epoch. If there is none, the code
// is OK if the call may run, or else IDEMPOTENCY_KEY_REUSED or TOO_MANY_KEYS.
func (r *Reader) LookUpKey(session string, firstEpoch uint64, k *wire.KeyedCall) (*wire.Reply, wire.Code) {
	switch v := r.Record(session, firstEpoch, k); {
	case v == nil && r.ranInEarlierSession(k):
		return &wire.Reply{Replayed: true, Code: wire.Code_SESSION_CLOSED, Message: MessageEarlierSession}, wire.Code_OK
	case v == nil && r.isShareFull(firstEpoch, k):
		return nil, wire.Code_TOO_MANY_KEYS
	case v == nil:
		return nil, wire.Code_OK
	case v.Digest != k.GetDigest():
		return nil, wire.Code_IDEMPOTENCY_KEY_REUSED
	default:
		return &wire.Reply{Replayed: true, Code: v.Code, Message: v.Message, Payload: v.Payload}, wire.Code_OK
	}
}

// IdempotencyRecords returns the number of idempotency records, and their charge against the byte budget.
func (r *Reader) IdempotencyRecords() (count int, bytes uint64) {
	n := allRecords.Get(r, nil)
	return int(n[0]), uint64(n[1])
}
