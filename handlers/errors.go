package handlers

import (
	"errors"
	"fmt"

	"github.com/baton-cluster/baton"
)

// Errorf returns an error with one of Baton's codes. If a handler returns it,
// the client gets the code and the message. An error without a code becomes
// HANDLER_ERROR, whose text only back ends and the node's log get. For codes of your own see [baton.AppError].
func Errorf(code baton.Code, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	return &baton.Error{Code: code, Message: err.Error(), Cause: errors.Unwrap(err)}
}
