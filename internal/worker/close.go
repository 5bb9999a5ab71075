package worker

import "github.com/baton-cluster/baton/internal/wire"

// A handler closes its session in two commits, so that its reply and its last pushes reach the
// clients first. The handler's Write marks the session as closing. The session's owner, or its next owner, then
// runs no other handler, and proposes Close.

// closeAfterHandlerOp returns the operation with which the actor deletes a session, after a handler's request to close
// the session has been committed.
func closeAfterHandlerOp() op {
	return op{
		retry: true,
		build: func(s *session) []*wire.Command {
			return []*wire.Command{
				{Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner}}},
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			switch {
			case s.act == nil:
			case err != nil:
				s.deactivate(wire.Code_RETRY, "retry")
			case res[0].GetCode() == wire.Code_OK:
				s.deactivate(wire.Code_SESSION_CLOSED, "the application has closed the session")
			default:
				s.deactivateAfterRefusal(res[0].GetCode())
			}
		},
	}
}
