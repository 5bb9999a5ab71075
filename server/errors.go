package server

import (
	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// Errorf returns an error with one of Baton's codes. If a handler returns it,
// the client gets the code and the message. An error without a code becomes
// HANDLER_ERROR. For codes of your own see [baton.AppError].
func Errorf(code baton.Code, format string, args ...any) error {
	return wire.Errorf(code, format, args...)
}

// UserConns counts a node's connections from clients.
type UserConns = rpcnet.ServerStats
