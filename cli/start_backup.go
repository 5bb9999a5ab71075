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

// backupFlags are the flags of "start" for backups.
type backupFlags struct {
	to, endpoint string
	interval     time.Duration
	retain       retainFlag
	encryptTo    []string
	// every and keep are retired flags; see applyRetired.
	every time.Duration
	keep  int
}

func (b *backupFlags) register(f *pflag.FlagSet) {
	f.StringVar(
		&b.to,
		"backup-to",
		"",
		"back up continuously to this shared directory, or to s3://BUCKET/PREFIX with the credentials of the AWS_\nvariables, ~/.aws/credentials or the machine's role; it sets the cluster's policy once: see baton snapshot policy",
	)
	f.DurationVar(&b.interval, "backup-interval", 0, "with --backup-to: time between two uploads of the log, 1s to 1m (0: 10s)")
	f.Var(
		&b.retain,
		"backup-retain",
		"with --backup-to: how long each moment can be restored, such as 36h or 30d, or forever (default: 7d)",
	)
	f.StringSliceVar(
		&b.encryptTo,
		"backup-encrypt-to",
		nil,
		"encrypt all backups, continuous or requested, to these public keys age1…[,…]; see baton snapshot keygen;\nit sets the cluster's policy once (default: no encryption)",
	)
	addBackupEndpointFlag(f, &b.endpoint)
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
		return nil, fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	return keys, nil
}

// config returns the value of server.Config.Backups, which is nil without --backup-to.
func (b *backupFlags) config() (*server.Backups, error) {
	switch _, err := b.keys(); {
	case err != nil:
		return nil, err
	case b.to == "":
		return nil, nil
	}
	target, err := newBackupTarget(b.to, b.endpoint)
	if err != nil {
		return nil, fmt.Errorf("--backup-to: %w", err)
	}
	backups := &server.Backups{To: target, Interval: b.interval, Retain: time.Duration(b.retain)}
	if err := b.applyRetired(backups); err != nil {
		return nil, err
	}
	if err := backups.Check(); err != nil {
		return nil, fmt.Errorf("--backup-interval or --backup-retain: %w", err)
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
