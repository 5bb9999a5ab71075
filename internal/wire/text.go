package wire

import (
	"errors"
	"strings"
)

// AsError returns the *Error in err's chain, or converts err to an UNAVAILABLE Error.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return Errorf(Code_UNAVAILABLE, "%v", err)
}

// Clip truncates s to at most n bytes at a character boundary. It also removes invalid
// UTF-8, which protobuf rejects.
func Clip(s string, n int) string {
	s = strings.ToValidUTF8(s, "")
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xC0 == 0x80 {
		n--
	}
	return s[:n]
}
