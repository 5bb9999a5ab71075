package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"unicode/utf8"
)

// Members and tabs share one space of ids, in which no user can take the id of a tab (P7):
//
//	a tab, and the member of an anonymous tab   ~ and 24 hexadecimal digits
//	a user                                      the identity; with another ~ in front if it begins with one
const tabMark = "~"

const (
	// TabIDBytes is the length of a TabID.
	TabIDBytes = len(tabMark) + 24
	// MemberIDBytesMax bounds the id of a member.
	MemberIDBytesMax = len(tabMark) + IdentityBytesMax
)

// TabID returns the public id of a tab. Only a client with the same identity and secret has it.
func TabID(identity string, secret []byte) string {
	sum := sha256.Sum256(append(append([]byte("baton tab"), secret...), identity...))
	return tabMark + hex.EncodeToString(sum[:12])
}

// IdentityTagBytes is the length of an IdentityTag.
const IdentityTagBytes = 32

// IdentityTag returns the text by which a client refers to its identity. Credentials are opaque to the client, so it repeats
// the tag of its first admission, and the node compares. The tag is no secret, and grants nothing. Unlike the identity, it
// fits an HTTP header, and is not empty for an anonymous client.
func IdentityTag(identity string) string {
	sum := sha256.Sum256([]byte("baton identity " + identity))
	return hex.EncodeToString(sum[:IdentityTagBytes/2])
}

// Tab is one client handle of a session, as a node has authenticated it. The zero Tab is a back end, or any other
// reader that gets no private push.
type Tab struct {
	ID       string // a TabID; empty if a request over HTTP has named no tab
	Identity string
}

// MemberID returns the id of the tab's member. It is empty if the tab has neither an id nor an identity.
func (t Tab) MemberID() string {
	switch {
	case t.Identity == "":
		return t.ID
	case strings.HasPrefix(t.Identity, tabMark):
		return tabMark + t.Identity
	}
	return t.Identity
}

// Receives reports whether the tab may read what is addressed to recipient: the id of a member or of a tab, or "" for all.
func (t Tab) Receives(recipient string) bool {
	return recipient == "" || recipient == t.ID || recipient == t.MemberID()
}

// CheckRecipient returns BAD_REQUEST unless id could be that of a member or of a tab.
func CheckRecipient(id string) error {
	if id == "" || len(id) > MemberIDBytesMax || !utf8.ValidString(id) {
		return Errorf(Code_BAD_REQUEST, "a recipient is the id of a member or of a tab, with 1 to %d bytes of UTF-8", MemberIDBytesMax)
	}
	return nil
}

// RecipientOf returns the recipient of the Write's push i, or "" if that push is for all.
func (w *Write) RecipientOf(i int) string {
	if i < len(w.GetRecipients()) {
		return w.Recipients[i]
	}
	return ""
}
