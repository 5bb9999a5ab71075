package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
)

// backupFlags are the first values of the backup policy, from "start --set".
type backupFlags struct {
	to, endpoint string
	interval     time.Duration
	retain       time.Duration
	encryptTo    []string
}

func addBackupEndpointFlag(f *pflag.FlagSet, endpoint *string) {
	f.StringVar(
		endpoint,
		"backup-endpoint",
		"",
		"URL of the S3-compatible store, for example https://storage.example.com:9000\n(default: AWS_ENDPOINT_URL, or Amazon S3)",
	)
}

// keys returns the value of server.Config.BackupKeys.
func (b *backupFlags) keys() (backup.PublicKeys, error) {
	keys, err := backup.ParsePublicKeys(b.encryptTo...)
	if err != nil {
		return nil, fmt.Errorf("backup-encrypt-to: %w", err)
	}
	return keys, nil
}

// config returns the value of server.Config.Backups, which is nil without a target.
func (b *backupFlags) config() (*server.Backups, error) {
	switch _, err := b.keys(); {
	case err != nil:
		return nil, err
	case b.to == "":
		return nil, nil
	}
	target, err := newBackupTarget(b.to, b.endpoint)
	if err != nil {
		return nil, fmt.Errorf("backup-to: %w", err)
	}
	backups := &server.Backups{To: target, Interval: b.interval, Retain: b.retain}
	if err := backups.Check(); err != nil {
		return nil, fmt.Errorf("backup-interval or backup-retain: %w", err)
	}
	return backups, nil
}

// newBackupTarget returns the target for a directory or an s3:// URL.
func newBackupTarget(location, endpoint string) (backup.Target, error) {
	switch {
	case strings.HasPrefix(location, s3.Scheme):
		return s3.Open(location, endpoint)
	case strings.Contains(location, "://"):
		return nil, errors.New("want a directory or s3://BUCKET/PREFIX; another store's URL belongs in --backup-endpoint")
	}
	dir, err := filepath.Abs(location)
	return backup.Folder(dir), err
}
