package wire

import "unicode/utf8"

// Limits of a migration's metadata: labels that the requester attaches for its own use.
// Baton stores them with the migration and does not interpret them. The limits keep a
// record about as small as a session's history.
const (
	MetadataMax           = 16
	MetadataKeyBytesMax   = 64
	MetadataValueBytesMax = 256
)

// CheckMetadata returns the first error in a migration's metadata: too many entries; a
// key that is empty, too long, repeated or out of order; a value that is too long; or
// text that is not UTF-8.
func CheckMetadata(list []*Label) error {
	if len(list) > MetadataMax {
		return Errorf(Code_BAD_REQUEST, "%d entries, the limit is %d", len(list), MetadataMax)
	}
	for i, l := range list {
		switch k, v := l.GetKey(), l.GetValue(); {
		case k == "" || len(k) > MetadataKeyBytesMax || !utf8.ValidString(k):
			return Errorf(Code_BAD_REQUEST, "a key must have 1 to %d bytes of UTF-8", MetadataKeyBytesMax)
		case len(v) > MetadataValueBytesMax || !utf8.ValidString(v):
			return Errorf(Code_BAD_REQUEST, "the value of %q has more than %d bytes, or is not UTF-8", k, MetadataValueBytesMax)
		case i > 0 && k <= list[i-1].GetKey():
			return Errorf(Code_BAD_REQUEST, "the keys must be sorted and unique")
		}
	}
	return nil
}
