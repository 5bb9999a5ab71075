package handlers

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
)

// Listing is how a session appears in the lists of its tags; see [Tx.SetListing].
type Listing struct {
	// Tags has up to 32 tags of 1 to 261 bytes of UTF-8. The user ada may list the tag "user:ada". Only back ends may
	// list other tags.
	Tags []string
	// Order sorts a list, the highest first. Its magnitude is below 2^53, which suffices for time.Time.UnixMicro.
	Order int64
	// Summary, unless nil, is encoded as JSON of up to 1 KiB. Whoever may list one of the tags can read it.
	Summary any
}

// SetListing replaces the session's listing when this handler's changes commit. A listing without tags is removed.
// Lists do not ask [SessionType].Authorize, so remove a user's tag when you withdraw the user's access. [Tx.Expel] does that,
// unless the handler sets the tag again afterwards.
//
// SetListing fails with TOO_MANY or VALUE_TOO_LARGE beyond the limits of [Listing], and with BAD_REQUEST for any other
// invalid field, or if the session's id does not begin with a type and a colon. Then it changes nothing.
func (tx *Tx) SetListing(l Listing) (err error) {
	var summary []byte
	if l.Summary != nil {
		if summary, err = json.Marshal(l.Summary); err != nil {
			return wire.Errorf(wire.Code_BAD_REQUEST, "a listing's summary must be JSON: %v", err)
		}
	}
	return tx.tx.SetListing(l.Tags, l.Order, summary)
}
