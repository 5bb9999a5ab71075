package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
)

func newSnapshotPolicyCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "policy",
		Short:   "Show and change where and how the cluster is backed up",
		Example: "  baton snapshot policy\n  baton snapshot policy set to=s3://backups/shop",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.BackupPolicy, error) {
		return a.BackupPolicy(ctx)
	}, printBackupPolicy)
	cmd.AddCommand(newSnapshotPolicySetCmd(con))
	return cmd
}

func printBackupPolicy(con *console, p admin.BackupPolicy) {
	con.print(p, func(w io.Writer) {
		fmt.Fprintf(w, "to          %s\n", cmp.Or(p.Target, "none"))
		for _, option := range [][2]string{{"endpoint", p.Endpoint}, {"region", p.Region}, {"sse", p.SSE}, {"sse-key", p.SSEKey}} {
			if option[1] != "" {
				fmt.Fprintf(w, "%-11s %s\n", option[0], option[1])
			}
		}
		fmt.Fprintf(w, "encrypt-to  %s\n", cmp.Or(strings.Join(p.EncryptTo, ","), "none"))
		fmt.Fprintf(w, "interval    %s\nretain      %s\n", formatDays(p.IntervalUS), formatRetention(p.RetainUS))
		if p.By != "" {
			fmt.Fprintf(w, "set by      %s\n", p.By)
		}
		if p.Paused != nil {
			fmt.Fprintf(w, "PAUSED      %v\n", p.Paused)
		}
	})
}

// newSnapshotPolicySetCmd returns "snapshot policy set". The values are arguments and not flags, because a flag would also
// be filled from a node's environment.
func newSnapshotPolicySetCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "set NAME=VALUE...",
		Short: "Change the backup policy while the cluster runs",
		Long: "  to          the absolute path of a directory that all nodes share, s3://BUCKET/PREFIX, or none\n" +
			"  endpoint    the URL of a store other than Amazon S3, or none\n" +
			"  region      the bucket's region, if its store does not name it, or none\n" +
			"  sse         the server-side encryption that each upload asks for: AES256, aws:kms or none\n" +
			"  sse-key     the id, alias or ARN of the key for aws:kms, or none\n" +
			"  encrypt-to  public keys age1…[,…] from `baton snapshot keygen`, or none; they also encrypt `snapshot save`\n" +
			"  interval    the time between two uploads of the log, 1s to 1m; at first 10s\n" +
			"  retain      how long each moment can be restored, such as 36h or 30d, or forever; at first 7d\n\n" +
			"What you leave out stays, but a new target removes endpoint, region, sse and sse-key. The nodes use their\n" +
			"own credentials for a bucket, and the leader tests a new target first.\n" +
			"After this command, the flags of nodes no longer change the policy.",
		Example: "  baton snapshot policy set to=s3://backups/shop encrypt-to=age1…\n  baton snapshot policy set retain=30d",
		Args:    cobra.MinimumNArgs(1),
	}
	r.addFlags(cmd)
	r.setDefaultTimeout(time.Minute)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		var change admin.BackupPolicyChange
		for _, arg := range args {
			if err := addPolicyChange(&change, arg); err != nil {
				return usageError{err, "baton snapshot policy set"}
			}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			p, err := a.SetBackupPolicy(ctx, change)
			if err != nil {
				return err
			}
			printBackupPolicy(con, p)
			if len(p.Lagging) > 0 {
				fmt.Fprintf(
					con.Stderr,
					"warning: %s did not respond, and will follow the former policy until it does\n",
					strings.Join(p.Lagging, ", "),
				)
			}
			return nil
		})
	})
	return cmd
}

// addPolicyChange parses one NAME=VALUE. Its errors quote no value, which might be a password or a private key.
func addPolicyChange(c *admin.BackupPolicyChange, arg string) error {
	name, value, _ := strings.Cut(arg, "=")
	if value == "" { // an unset variable in a script must not turn anything off
		return errors.New("each argument must be NAME=VALUE, such as retain=30d; the value none removes a target or the keys")
	}
	if value == "none" {
		value = ""
	}
	switch name {
	case "to":
		c.Target = &value
		if value != "" && !strings.HasPrefix(value, "/") && !strings.HasPrefix(value, s3.Scheme) {
			return errors.New(
				"to: want the absolute path of a directory on the nodes, or s3://BUCKET/PREFIX; a store's URL belongs in endpoint=",
			)
		}
	case "endpoint":
		c.Endpoint = &value
	case "region":
		c.Region = &value
	case "sse":
		c.SSE = &value
	case "sse-key":
		c.SSEKey = &value
	case "encrypt-to":
		keys := strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
		c.EncryptTo = new(nonNil(keys))
		if _, err := backup.ParsePublicKeys(keys...); err != nil || len(keys) == 0 && value != "" {
			return fmt.Errorf("encrypt-to: %w", cmp.Or(err, errors.New("no key is given")))
		}
	case "interval":
		d, err := time.ParseDuration(value)
		c.IntervalUS = new(d.Microseconds())
		if err != nil {
			return errors.New("interval: want a duration such as 10s")
		}
	case "retain":
		var d retainFlag
		if err := d.Set(value); err != nil {
			return fmt.Errorf("retain: %w", err)
		}
		c.RetainUS = new(max(time.Duration(d), 0).Microseconds())
	default:
		return errors.New("the policy has the parts to, endpoint, region, sse, sse-key, encrypt-to, interval and retain")
	}
	return nil
}

// retainFlag is a flag value for server.Backups.Retain: a duration, a number of days, or "forever".
type retainFlag time.Duration

func (f *retainFlag) String() string {
	if *f == 0 {
		return ""
	}
	return formatRetention(max(time.Duration(*f), 0).Microseconds())
}

func (f *retainFlag) Type() string { return "duration" }

func (f *retainFlag) Set(text string) error {
	d, err := time.ParseDuration(text)
	if number, ok := strings.CutSuffix(text, "d"); ok {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 16)
		d = time.Duration(days) * 24 * time.Hour
	}
	switch {
	case text == "forever":
		d = -time.Second
	case err != nil || d < time.Minute:
		return errors.New("want a duration from 1m on, such as 36h or 30d, or forever")
	}
	*f = retainFlag(d)
	return nil
}

func formatRetention(us int64) string {
	if us == 0 {
		return "forever"
	}
	return strings.Replace(formatDays(us), "d0s", "d", 1)
}
