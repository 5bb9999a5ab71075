package wire

import (
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// DeadlineMaxUS is the end of the year 9999, in Unix microseconds.
const DeadlineMaxUS = 253_402_300_799_999_999

// Attributes is SessionAttributes as a value.
type Attributes struct {
	TTLUS      uint64
	DeadlineUS uint64
}

// DefaultAttributes are those of a session that a call has opened.
var DefaultAttributes = Attributes{TTLUS: uint64(TTLDefault / time.Microsecond)}

// AttributesOf returns the attributes in a message, such as SessionAttributes or SessionRow.
func AttributesOf(m interface {
	GetTtlUs() uint64
	GetDeadlineUs() uint64
}) Attributes {
	return Attributes{m.GetTtlUs(), m.GetDeadlineUs()}
}

// Proto returns a as a message.
func (a Attributes) Proto() *SessionAttributes {
	return &SessionAttributes{TtlUs: a.TTLUS, DeadlineUs: a.DeadlineUS}
}

// Check returns BAD_REQUEST unless a session may have the attributes. TTLMax does not apply, because cookies often last a year.
func (a Attributes) Check() error {
	switch {
	case a.TTLUS < uint64(TTLMin/time.Microsecond), a.TTLUS > TTLNeverUS:
		return Errorf(Code_BAD_REQUEST, "a ttl is a second to 250 years, or never")
	case a.DeadlineUS > DeadlineMaxUS:
		return Errorf(Code_BAD_REQUEST, "a deadline lies before the year 10000: check its unit")
	}
	return nil
}

// After returns the attributes that the Write w leaves a session.
func (a Attributes) After(w *Write) Attributes {
	if w.GetAttributes() != nil {
		a = AttributesOf(w.GetAttributes())
	}
	a.TTLUS = w.TTLAfter(a.TTLUS)
	return a
}

// NewKeysContents returns the contents of a session, given its keys in order.
func NewKeysContents(keys []*Change, a Attributes) *KeysContents {
	c, d := &KeysContents{Keys: keys, Attributes: a.Proto()}, xxhash.New()
	writeAttributes(d, c.Attributes)
	for _, k := range keys {
		writeString(d, k.GetKey())
		writeBytes(d, k.GetValue())
	}
	c.Version = strconv.FormatUint(d.Sum64(), 16)
	return c
}

// keyChangesMax is the number of keys that fit into a session.
const keyChangesMax = StateBytesMax / EntryOverheadBytes

// DecodeKeysUpdate decodes the input of kv.update, or fails with BAD_REQUEST.
func DecodeKeysUpdate(payload []byte) (*KeysUpdate, error) {
	fields := 0 // they are counted first, because a decoded change takes far more memory than its encoding
	isSmall := ScanFields(payload, func(protowire.Number, uint64) bool { return true }, func(protowire.Number, []byte) bool {
		fields++
		return fields <= keyChangesMax
	})
	u := &KeysUpdate{}
	if !isSmall || proto.Unmarshal(payload, u) != nil || len(u.ProtoReflect().GetUnknown()) > 0 || u.User != nil || u.IfUser != nil {
		return nil, Errorf(Code_BAD_REQUEST, "the input must be a KeysUpdate with fewer than %d changes", keyChangesMax)
	}
	return u, nil
}
