package group

import (
	"context"
	"log/slog"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// raftLogger adapts slog to the logger interface of hashicorp/raft. It lowers each message by one level, so an error
// becomes a warning: elections and snapshots are details to an operator, and most of Raft's errors only say that a peer
// is unreachable.
type raftLogger struct {
	hclog.Logger // a null logger, for the methods that Raft does not call
	log          *slog.Logger
}

func newLogger(l *slog.Logger) hclog.Logger {
	return &raftLogger{hclog.NewNullLogger(), l.With("part", "raft")}
}

func lowerLogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelWarn
	case hclog.Warn:
		return slog.LevelInfo
	case hclog.Info:
		return slog.LevelDebug
	}
	return slog.LevelDebug - 4
}

// repetitive lists the prefixes of messages that Raft repeats many times a second while a server is unreachable, or
// whenever a server restarts or joins. raftLogger logs them at debug level. The code that handles a lost server or an
// unreadable log reports the cause once instead.
var repetitive = []string{
	"failed to heartbeat to", "failed to appendEntries to", "failed to make requestVote RPC",
	"failed to make preVote RPC", "failed to contact", "failed to pipeline appendEntries",
	"failed to decode incoming command", "peer has newer term", "failed to flush response", "failed to get log",
}

func (r *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	as := lowerLogLevel(level)
	for _, prefix := range repetitive {
		if strings.HasPrefix(msg, prefix) {
			as = slog.LevelDebug
		}
	}
	r.log.Log(context.Background(), as, msg, args...)
}
func (r *raftLogger) Trace(msg string, args ...any) { r.Log(hclog.Trace, msg, args...) }
func (r *raftLogger) Debug(msg string, args ...any) { r.Log(hclog.Debug, msg, args...) }
func (r *raftLogger) Info(msg string, args ...any)  { r.Log(hclog.Info, msg, args...) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.Log(hclog.Warn, msg, args...) }
func (r *raftLogger) Error(msg string, args ...any) { r.Log(hclog.Error, msg, args...) }

func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{r.Logger, r.log.With(args...)}
}
