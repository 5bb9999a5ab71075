package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/env"
)

// snapshotSourceHelp describes the argument of the commands that read a backup.
const snapshotSourceHelp = "SOURCE is a file, - for standard input, or s3://BUCKET/PREFIX/NAME.snap. A directory or\n" +
	"s3://BUCKET/PREFIX means the continuous backup there: its newest state, or that of --at."

// sourceFlags are the flags of the commands that read a backup.
type sourceFlags struct {
	endpoint, keyFile string
	// region is that of the running cluster's policy, if the source is its target. It has no flag.
	region string
	// These are for a continuous backup.
	at          momentFlag
	fromCluster string
	fromChains  []string
}

func (s *sourceFlags) addFlags(f *pflag.FlagSet) {
	addBackupEndpointFlag(f, &s.endpoint)
	f.StringVar(&s.keyFile, "backup-key-file", "", "file with the private key of an encrypted backup; it may have several keys")
}

// args returns the flags that are set, as arguments of another command.
func (s *sourceFlags) args() (args []string) {
	if s.endpoint != "" {
		args = append(args, "--backup-endpoint", s.endpoint)
	}
	if s.keyFile != "" {
		args = append(args, "--backup-key-file", s.keyFile)
	}
	for _, chain := range s.fromChains {
		args = append(args, "--from-chain", chain)
	}
	return args
}

// openedBackup is the content of a backup, which may be encrypted.
type openedBackup struct {
	io.Reader
	keys []backup.PrivateKey
	// bytes is the size of the file, or 0 for standard input.
	bytes int64
}

// sourceOfCell returns the SOURCE for another cell of the backup at source. If source is a file that was unpacked from an
// archive, it has only one cell, and the result is a placeholder.
func sourceOfCell(source string) string {
	if _, isUnpacked := backup.ParseName(filepath.Base(source)); isUnpacked {
		return "FILE_OF_THAT_CELL"
	}
	return source
}

// open calls fn with the backup in the file source; see snapshotSourceHelp. Reads of the backup fail when ctx ends.
func (s *sourceFlags) open(ctx context.Context, con *console, source string, fn func(openedBackup) error) error {
	var b openedBackup
	var content io.ReadCloser
	err := untilInterrupted(ctx, func() (err error) { // a named pipe blocks until it has a writer
		if b.keys, err = readBackupKeys(s.keyFile); err == nil {
			content, b.bytes, err = s.openContent(ctx, con, source)
		}
		return err
	})
	if err == nil {
		defer content.Close()
		r := readUntilInterrupted(ctx, content)
		defer r.Close()
		b.Reader = r
		err = fn(b)
	}
	return explainInterrupt(ctx, err)
}

// explainInterrupt returns the error of a command that was reading a backup.
func explainInterrupt(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return localError{errors.New("interrupted: nothing was changed")}
	}
	return err
}

// openContent returns the content of the file source, and its size. The size of standard input is 0.
func (s *sourceFlags) openContent(ctx context.Context, con *console, source string) (io.ReadCloser, int64, error) {
	if source == standardStream {
		return io.NopCloser(con.Stdin), 0, nil
	}
	if isStream(source) {
		pipe, err := os.Open(source) // its writer may be silent for any time
		if err != nil {
			return nil, 0, localError{err}
		}
		return pipe, 0, nil
	}
	location, name := splitSnapshotSource(source)
	target, err := s.openTarget(location)
	if err != nil {
		return nil, 0, usageError{err, "baton snapshot"}
	}
	if name == "" {
		return nil, 0, localError{fmt.Errorf("%v has no continuous backup with a base: to read a single backup, name its file", target)}
	}
	r, size, err := target.Open(ctx, name)
	if err != nil {
		return nil, 0, localError{fmt.Errorf("cannot read %s in %v: %w", name, target, err)}
	}
	return r, size, nil
}

// isStream reports whether source is standard input, a pipe or a device, which can be read only once.
func isStream(source string) bool {
	info, err := os.Stat(source)
	return source == standardStream || err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

// openTarget returns the target for a directory or an s3:// URL.
func (s *sourceFlags) openTarget(location string) (backup.Target, error) {
	target, err := newBackupTarget(location, s.endpoint)
	if err != nil {
		return nil, err
	}
	return backup.WithOptions(target, backup.BucketOptions{Region: s.region})
}

// awaitPath fails if the file system of a path hangs. The path need not exist, and may be any SOURCE.
func awaitPath(ctx context.Context, path string) error {
	err := transfer.Run(ctx, env.NewHangGuard(), func(context.Context) error {
		_, _ = os.Stat(path)
		return nil
	})
	if err != nil {
		return explainInterrupt(ctx, localError{fmt.Errorf("cannot read %s: %w", path, err)})
	}
	return nil
}

// firstCell is the name of the cell that a cluster begins with.
const firstCell = "first"

// splitSnapshotSource returns the directory or prefix of source, and the name of the file. The name
// is empty if source is itself a directory or prefix.
func splitSnapshotSource(source string) (location, name string) {
	path, isBucket := strings.CutPrefix(source, s3.Scheme)
	if isBucket && !(strings.Contains(path, "/") && strings.HasSuffix(path, backup.NameSuffix)) || isDir(source) {
		return source, ""
	}
	return filepath.Split(source)
}
