package cli

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/server"
)

func addBackupEndpointFlag(f *pflag.FlagSet, endpoint *string) {
	f.StringVar(
		endpoint,
		"backup-endpoint",
		"",
		"URL of the S3-compatible store, for example https://storage.example.com:9000\n(default: AWS_ENDPOINT_URL, or Amazon S3)",
	)
}

// setFirstBackups converts the first values of the backup policy, which parseSettings has checked one by one.
func (s *startFlags) setFirstBackups(c admin.BackupPolicyChange) (err error) {
	if c.EncryptTo != nil {
		s.backupKeys, _ = backup.ParsePublicKeys(*c.EncryptTo...)
	}
	if c.Target == nil || *c.Target == "" {
		if c.Endpoint != nil || c.IntervalUS != nil || c.RetainUS != nil {
			return errors.New("backup-endpoint, backup-interval and backup-retain need backup-to")
		}
		return nil
	}
	s.backups = &server.Backups{AllowPlaintext: c.EncryptTo != nil && len(*c.EncryptTo) == 0}
	if s.backups.To, err = newBackupTarget(*c.Target, *cmp.Or(c.Endpoint, new(""))); err != nil {
		return fmt.Errorf("backup-to: %w", err)
	}
	if c.IntervalUS != nil {
		s.backups.Interval = time.Duration(*c.IntervalUS) * time.Microsecond
	}
	if c.RetainUS != nil {
		s.backups.Retain = cmp.Or(time.Duration(*c.RetainUS)*time.Microsecond, retainForever)
	}
	if err := s.backups.Check(); err != nil {
		return fmt.Errorf("backup-interval or backup-retain: %w", err)
	}
	return nil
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
