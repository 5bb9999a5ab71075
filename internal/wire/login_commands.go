package wire

import (
	"cmp"
	"crypto/sha256"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/api"
)

const (
	// AnyAnonymousLogin stands for the anonymous logins that a SaveLogin may evict, where a session's id is expected.
	AnyAnonymousLogin = api.LoginPrefix
	// LoginFieldNameBytesMax bounds the name of an independent field.
	LoginFieldNameBytesMax = 1000
	// EndedLoginsMax bounds the logins in one EndUserLogins or EndSiteLogins (S6).
	EndedLoginsMax = 256
	// ImportedLoginsMax bounds the logins in one ConfirmLogins (S6), and in one request of an import.
	ImportedLoginsMax = 256
	// ImportTagBytesMax bounds ImportedLogin.Tag. SessionBytesFixed pays for it.
	ImportTagBytesMax = 32
)

// The outcomes of an operation on a login, apart from OK.
const (
	// LoginRefused means that the login has another cookie or another user than the request requires.
	LoginRefused = Code_CONDITION_FAILED
	// LoginEnded means that the login has ended, or that its user is logged out.
	LoginEnded = Code_SESSION_CLOSED
)

// SiteClosed refuses an operation on a login while the site's former store is in charge. Back ends get CONDITION_FAILED, which
// between nodes would be the outcome LoginRefused.
const SiteClosed = Code_MIGRATION_ACTIVE

// CheckLoginUser returns BAD_REQUEST unless a login may have that user. The user of an anonymous login is empty.
func CheckLoginUser(user string) error {
	if len(user) > IdentityBytesMax || !utf8.ValidString(user) {
		return Errorf(Code_BAD_REQUEST, "a user's name has at most %d bytes of UTF-8", IdentityBytesMax)
	}
	return nil
}

// Creates reports whether the save creates its login.
func (c *SaveLogin) Creates() bool { return len(c.GetVerifier()) == 0 }

// IsLogout reports whether the save removes the user that its request has loaded.
func (c *SaveLogin) IsLogout() bool { return c.GetLoadedUser() != "" && c.GetUser() == "" }

// ReplacesFields reports whether the save deletes the independent fields that it does not set. Each new cookie and each new
// user does, so that nothing outlasts them which a thief or another user has stored.
func (c *SaveLogin) ReplacesFields() bool {
	return len(c.GetNewVerifier()) > 0 || c.GetUser() != c.GetLoadedUser()
}

// Check returns BAD_REQUEST if the save is malformed, without reference to the state.
func (c *SaveLogin) Check() error {
	isVerifier := func(b []byte) bool { return len(b) == 0 || len(b) == sha256.Size }
	switch {
	case !isVerifier(c.GetVerifier()), !isVerifier(c.GetNewVerifier()), len(c.GetToken()) > AppCodeBytesMax:
		return Errorf(Code_BAD_REQUEST, "the save is malformed")
	case len(c.GetImported().GetTag()) > ImportTagBytesMax:
		return Errorf(Code_BAD_REQUEST, "the tag of an imported login has at most %d bytes", ImportTagBytesMax)
	case c.Creates() && (len(c.GetNewVerifier()) == 0 || c.GetLoadedUser() != ""):
		return Errorf(Code_BAD_REQUEST, "a save without cookie creates a login: give it a new_cookie, and no loaded_user")
	case c.ReplacesFields() && c.GetValue() == nil && !c.GetNoRoom():
		return Errorf(Code_BAD_REQUEST, "a save with a new cookie or a new user needs a value")
	}
	for i, f := range c.GetFields() {
		if len(f.GetKey()) > LoginFieldNameBytesMax || i > 0 && f.GetKey() <= c.Fields[i-1].GetKey() {
			return Errorf(Code_BAD_REQUEST, "the name of an independent field has at most %d bytes", LoginFieldNameBytesMax)
		}
	}
	if v := c.GetValue(); v != nil {
		if err := AttributesOf(v).Check(); err != nil {
			return err
		}
	}
	return CheckLoginUser(c.GetUser())
}

// Check returns BAD_REQUEST if the timeouts are out of range.
func (c *ProlongLogin) Check() error {
	return AttributesOf(&LoginValue{TtlUs: cmp.Or(c.GetTtlUs(), TTLNeverUS), DeadlineUs: c.GetDeadlineUs()}).Check()
}

// IsValid reports whether the verifier has the right size, and the timeouts are in range.
func (l *ConfirmedLogin) IsValid() bool {
	return len(l.GetVerifier()) == sha256.Size && Attributes{TTLUS: l.GetTtlUs(), DeadlineUS: l.GetDeadlineUs()}.Check() == nil
}

// SessionOf returns the id of one of the command's logins, which must be valid.
func (c *ConfirmLogins) SessionOf(l *ConfirmedLogin) string {
	return api.SitePrefix(c.GetSite()) + api.HandleOf(l.GetVerifier())
}

// Bytes returns the size of the login's value and fields.
func (l *StoredLogin) Bytes() int {
	n := len(l.GetValue().GetData())
	for _, f := range l.GetFields() {
		n += len(f.GetKey()) + len(f.GetValue()) + EntryOverheadBytes
	}
	return n
}
