package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/internal/input"
)

// backupPrefix begins the name of each setting of the backup policy.
const backupPrefix = "backup-"

const backupPolicyHelp = `Backup policy:
  backup-to            the absolute path of a directory that all nodes share, s3://BUCKET/PREFIX, or none. The nodes use
                       their own credentials, and the leader tests a new target first. It removes the next four
  backup-endpoint      the URL of a store other than Amazon S3, or none
  backup-region        the bucket's region, if its store does not name it, or none
  backup-sse           the server-side encryption that each upload asks for: AES256, aws:kms or none
  backup-sse-key       the id, alias or ARN of the key for aws:kms, or none
  backup-encrypt-to    public keys age1…[,…] from "baton snapshot keygen", or none; backup-to needs it. They also encrypt saved backups
  backup-interval      the time between two uploads of the log, 1s to 1m; at first 10s
  backup-retain        how long each moment can be restored, such as 36h or 30d, or forever; at first 7d
`

func (list *settingList) addBackupPolicy(p admin.BackupPolicy) {
	list.add("backup-to", cmp.Or(p.Target, "none"))
	for _, option := range [][2]string{{"endpoint", p.Endpoint}, {"region", p.Region}, {"sse", p.SSE}, {"sse-key", p.SSEKey}} {
		if option[1] != "" {
			list.add(backupPrefix+option[0], option[1])
		}
	}
	list.add("backup-encrypt-to", cmp.Or(strings.Join(p.EncryptTo, ","), "none"))
	list.add("backup-interval", formatDays(p.IntervalUS))
	list.add("backup-retain", formatRetention(p.RetainUS))
}

// printPolicyNotes prints who has set the backup policy, and why it is paused.
func printPolicyNotes(w io.Writer, p admin.BackupPolicy) {
	if p.By != "" {
		fmt.Fprintf(w, "the backup policy was set by %s\n", p.By)
	}
	if p.Paused != nil {
		fmt.Fprintf(w, "PAUSED: %v\n", p.Paused)
	}
}

// isEncryptionUndecided reports whether backups are written without a key, although no operator has asked for that.
func isEncryptionUndecided(p admin.BackupPolicy) bool {
	return p.Target != "" && len(p.EncryptTo) == 0 && !p.AllowsPlaintext
}

// addPolicyChange parses the value of one setting of the backup policy. Its errors quote no value, which might be a
// password or a private key.
func addPolicyChange(c *admin.BackupPolicyChange, name, value string) error {
	if value == "none" {
		value = ""
	}
	switch name {
	case "backup-to":
		c.Target = &value
		if value != "" && !strings.HasPrefix(value, "/") && !strings.HasPrefix(value, s3.Scheme) {
			return errors.New("want the absolute path of a directory, or s3://BUCKET/PREFIX; a store's URL belongs in backup-endpoint")
		}
	case "backup-endpoint":
		c.Endpoint = &value
	case "backup-region":
		c.Region = &value
	case "backup-sse":
		c.SSE = &value
	case "backup-sse-key":
		c.SSEKey = &value
	case "backup-encrypt-to":
		keys := input.List(value)
		c.EncryptTo = new(nonNil(keys))
		if _, err := backup.ParsePublicKeys(keys...); err != nil || len(keys) == 0 && value != "" {
			return cmp.Or(err, errors.New("no key is given"))
		}
	case "backup-interval":
		d, err := input.Duration(value)
		c.IntervalUS = new(d.Microseconds())
		if err != nil {
			return errors.New("want a duration such as 10s")
		}
	case "backup-retain":
		d, err := parseRetention(value)
		if err != nil {
			return err
		}
		c.RetainUS = new(max(d, 0).Microseconds())
	default:
		return errUnknownSetting
	}
	return nil
}

// retainForever is a value of server.Backups.Retain.
const retainForever = -time.Second

// parseRetention parses a duration or "forever".
func parseRetention(text string) (time.Duration, error) {
	if text == "forever" {
		return retainForever, nil
	}
	d, err := input.Duration(text)
	if err != nil || d < time.Minute {
		return 0, errors.New("want a duration from 1m on, such as 36h or 30d, or forever")
	}
	return d, nil
}

func formatRetention(us int64) string {
	if us == 0 {
		return "forever"
	}
	return strings.Replace(formatDays(us), "d0s", "d", 1)
}
