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

// backupFlags are the flags of "start" for scheduled backups.
type backupFlags struct {
	to, endpoint   string
	every, timeout time.Duration
	keep           int
	encryptTo      []string
}

func (b *backupFlags) register(f *pflag.FlagSet) {
	f.StringVar(&b.to, "backup-to", "", "write backups on a schedule to this directory, or to s3://BUCKET/PREFIX with the credentials of\nthe AWS_ variables, ~/.aws/credentials or the machine's role; set it on every node (default: none)")
	f.DurationVar(&b.every, "backup-every", server.BackupEveryDefault, "time between two backups of the cluster, at least 1s")
	f.IntVar(&b.keep, "backup-keep", server.BackupKeepDefault, "how many of this cluster's backups to keep (negative: all)")
	f.DurationVar(&b.timeout, "backup-timeout", server.BackupTimeoutDefault, "time limit of one attempt to write a backup")
	f.StringSliceVar(&b.encryptTo, "backup-encrypt-to", nil, "encrypt all backups, scheduled or requested, to these public keys age1…[,…]; see baton snapshot keygen;\nset it on every node (default: no encryption)")
	addBackupEndpointFlag(f, &b.endpoint)
}

func addBackupEndpointFlag(f *pflag.FlagSet, endpoint *string) {
	f.StringVar(endpoint, "backup-endpoint", "", "URL of the S3-compatible store, for example https://storage.example.com:9000\n(default: AWS_ENDPOINT_URL, or Amazon S3)")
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
	case b.every < server.BackupEveryMin:
		return nil, fmt.Errorf("--backup-every must be at least %v", server.BackupEveryMin)
	case b.keep == 0:
		return nil, errors.New("--backup-keep must be at least 1, or negative to keep all backups")
	case b.timeout <= 0:
		return nil, errors.New("--backup-timeout must be positive")
	}
	target, err := newBackupTarget(b.to, b.endpoint)
	if err != nil {
		return nil, fmt.Errorf("--backup-to: %w", err)
	}
	return &server.Backups{To: target, Every: b.every, Keep: b.keep, Timeout: b.timeout}, nil
}

// newBackupTarget returns the target for a directory or an s3:// URL.
func newBackupTarget(location, endpoint string) (backup.Target, error) {
	switch {
	case strings.HasPrefix(location, s3.Scheme):
		return s3.New(location, endpoint)
	case strings.Contains(location, "://"):
		return nil, errors.New("want a directory or s3://BUCKET/PREFIX; another store's URL belongs in --backup-endpoint")
	}
	dir, err := filepath.Abs(location)
	return backup.Folder(dir), err
}
