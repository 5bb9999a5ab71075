package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
)

// newAuditLog returns the logger for server.Config.Audit. Without a path it writes to the log output, whatever
// --log-level says. Call it after newServerLog, which returned log.
func newAuditLog(con *console, path string, log *slog.Logger) (*slog.Logger, error) {
	if path == "" {
		return con.newLog(slog.LevelInfo), nil
	}
	f := auditFile{path, log}
	if err := f.append(nil); err != nil {
		return nil, usageError{fmt.Errorf("--audit-log needs a regular file that the node can write: %w", err), "baton start"}
	}
	return slog.New(slog.NewJSONHandler(f, nil)), nil
}

// auditFile opens its file for each record, so the file can be rotated without a signal.
type auditFile struct {
	path     string
	fallback *slog.Logger
}

// Write logs the record if the file cannot take it. A full disk must not keep operators from repairing the cluster.
func (f auditFile) Write(record []byte) (int, error) {
	if err := f.append(record); err != nil {
		f.fallback.Error("cannot write to the audit log", "err", err, "record", string(record))
	}
	return len(record), nil
}

func (f auditFile) append(record []byte) error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o600) // a pipe must not block
	if err != nil {
		return err
	}
	_, err = file.Write(record)
	return errors.Join(err, file.Sync(), file.Close())
}
