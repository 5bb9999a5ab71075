package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// The text of an unexpected error or a panic may be confidential, so users get only its code. Back ends, callers with the
// permission internal, other handlers and the logs get the text too. Replies and the ends of streams are stored with the
// text, and are concealed on their way to a user.

const concealedText = "the handler has failed; the logs of node and app have the reason"

// IsConfidential reports whether users must not get the text of an error with this code.
func IsConfidential(code wire.Code) bool {
	return code == wire.Code_HANDLER_ERROR || code == wire.Code_HANDLER_PANIC
}

// conceals reports whether the client must not get the text of an error with this code.
func (a *attachment) conceals(code wire.Code) bool {
	return IsConfidential(code) && a.permission != wire.Permission_PERMISSION_INTERNAL
}

// concealFrame removes a confidential text from a response, or from the end of a stream.
func (a *attachment) concealFrame(f *wire.ServerFrame) {
	if resp := f.GetResponse(); a.conceals(resp.GetCode()) {
		resp.Message = concealedText
	}
	if end := f.GetStreamOutput().GetEnd(); a.conceals(end.GetCode()) { // end belongs to the stream's record
		f.GetStreamOutput().End = &wire.StreamEnd{Reason: end.Reason, Code: end.Code, Message: concealedText, Status: end.Status}
	}
}

// concealReply returns the reply to a node's call or query as its caller may see it. It does not modify its argument.
func (r *request) concealReply(reply *wire.Reply) *wire.Reply {
	if !IsConfidential(reply.GetCode()) || r.external == nil || r.external.caller.GetBackend() || r.isInternal() {
		return reply
	}
	return &wire.Reply{Seq: reply.Seq, Code: reply.Code, Message: concealedText, Replayed: reply.Replayed}
}

// logConcealed logs the error of a Go handler that has run for a user. Apps log their own errors, and a panic is logged
// where it is recovered.
func (w *Worker) logConcealed(session string, r *request, code wire.Code, text string) {
	isOfUser := r.origin == handler.FromClient || r.att != nil
	if code == wire.Code_HANDLER_ERROR && isOfUser && r.caller.appHandler.Load() == nil && w.errorLines.take(w.cfg.Clock.Now()) {
		w.cfg.Logger.Warn("a handler has failed", "session", session, "method", r.method, "err", text)
	}
}

// errorLinesPerSecond keeps users who can make a handler fail from flooding the log.
const errorLinesPerSecond = 20

// lineBudget counts the lines that were logged in the current second.
type lineBudget struct {
	mu     sync.Mutex
	second time.Duration
	lines  int
}

// take reports whether another line may be logged.
func (b *lineBudget) take(now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if second := now.Truncate(time.Second); second != b.second {
		b.second, b.lines = second, 0
	}
	b.lines++
	return b.lines <= errorLinesPerSecond
}
