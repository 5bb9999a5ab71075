package wire

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"
)

// Limits of a listing. They are part of the log format.
const (
	TagsMax = 32
	// TagBytesMax suffices for the tag of any user.
	TagBytesMax     = len(userTagPrefix) + IdentityBytesMax
	SummaryBytesMax = 1 << 10
	// OrderMax bounds the magnitude of a listing's order, so that JavaScript reads it exactly.
	OrderMax = 1<<53 - 1
)

const userTagPrefix = "user:"

// UserTag returns the only tag that a user may list.
func UserTag(identity string) string { return userTagPrefix + identity }

// IsUserTag reports whether a tag has the form of a result of UserTag.
func IsUserTag(tag string) bool { return strings.HasPrefix(tag, userTagPrefix) }

// CheckTag returns BAD_REQUEST unless a listing may have the tag.
func CheckTag(tag string) error {
	if tag == "" || len(tag) > TagBytesMax || !utf8.ValidString(tag) {
		return Errorf(Code_BAD_REQUEST, "a tag has 1 to %d bytes of UTF-8", TagBytesMax)
	}
	return nil
}

// TypePrefix returns an id up to and including its first colon, or "" if it has no colon.
func TypePrefix(id string) string { return id[:strings.IndexByte(id, ':')+1] }

// Check returns TOO_MANY, VALUE_TOO_LARGE or BAD_REQUEST if a listing is invalid. It accepts nil.
func (l *Listing) Check() error {
	tags, summary := l.GetTags(), l.GetSummary()
	switch {
	case len(tags) > TagsMax:
		return Errorf(Code_TOO_MANY, "a listing has at most %d tags, and this one has %d", TagsMax, len(tags))
	case len(summary) > SummaryBytesMax:
		return Errorf(Code_VALUE_TOO_LARGE, "a listing's summary has at most %d bytes, and this one has %d", SummaryBytesMax, len(summary))
	case len(summary) > 0 && !(json.Valid(summary) && utf8.Valid(summary)):
		return Errorf(Code_BAD_REQUEST, "a listing's summary must be JSON in UTF-8")
	case l.GetOrder() < -OrderMax || l.GetOrder() > OrderMax:
		return ErrBadOrder
	}
	for i, tag := range tags {
		if err := CheckTag(tag); err != nil {
			return err
		}
		if i > 0 && tag <= tags[i-1] {
			return Errorf(Code_BAD_REQUEST, "the tags of a listing must be sorted and distinct")
		}
	}
	return nil
}

// ErrBadOrder is the error for the order of a listing that is out of range.
var ErrBadOrder error = Errorf(
	Code_BAD_REQUEST,
	"a listing's order is a whole number between -2^53 and 2^53, such as a time in milliseconds",
)

// WithoutUsers returns the listing without the tags of some users. It returns l itself if l has none of these tags.
func (l *Listing) WithoutUsers(users []string) *Listing {
	isRemoved := func(tag string) bool {
		user, isUser := strings.CutPrefix(tag, userTagPrefix)
		return isUser && slices.Contains(users, user)
	}
	if !slices.ContainsFunc(l.GetTags(), isRemoved) {
		return l
	}
	return &Listing{Tags: slices.DeleteFunc(slices.Clone(l.Tags), isRemoved), Order: l.Order, Summary: l.Summary}
}

// ListingJSON is a listing in an export.
type ListingJSON struct {
	Tags    []string        `json:"tags"`
	Order   int64           `json:"order"`
	Summary json.RawMessage `json:"summary,omitempty"`
}

// JSON returns a valid listing as an operator's export shows it, or nil if l is nil.
func (l *Listing) JSON() []byte {
	if l == nil {
		return nil
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)                                // the summary must not outgrow its limit
	_ = encoder.Encode(ListingJSON{l.Tags, l.Order, l.Summary}) // the summary is valid
	return bytes.TrimSpace(text.Bytes())
}
