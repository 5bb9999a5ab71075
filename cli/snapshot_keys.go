package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/input"
)

func newSnapshotKeygenCmd(con *console) *cobra.Command {
	return &cobra.Command{
		Use:   "keygen FILE",
		Short: "Create a pair of keys for encrypted backups",
		Long: "Writes the private key to the new file FILE, and prints the public key for `baton settings set`.\n" +
			"Keep FILE off the nodes, and keep a copy: without it nobody can read the backups.",
		Example: "  baton snapshot keygen backup.key",
		Args:    cobra.ExactArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			if err := refuseStandardOutput(args[0], "baton snapshot keygen"); err != nil {
				return err
			}
			public, err := createBackupKey(args[0])
			if err != nil {
				return localError{err}
			}
			con.print(map[string]string{"public_key": public}, func(w io.Writer) { fmt.Fprintln(w, public) })
			return nil
		}),
	}
}

// createBackupKey writes a new private key to a file that must not exist.
func createBackupKey(path string) (public string, err error) {
	private, public, err := backup.GenerateKey()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(f, "# public key: %s\n%s\n", public, private)
	return public, errors.Join(err, f.Sync(), f.Close(), syncDir(filepath.Dir(path)))
}

// readBackupKeys returns the private keys in the file of --backup-key-file, or none if path is empty.
func readBackupKeys(path string) (keys []backup.PrivateKey, err error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.ReadFile(path)
	if err == nil {
		keys, err = backup.ParsePrivateKeys(strings.NewReader(input.TrimLines(input.Text(file))))
	}
	if err != nil {
		return nil, localError{fmt.Errorf("--backup-key-file: %w", err)}
	}
	return keys, nil
}
