package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
)

// snapshotSourceHelp describes the argument of the commands that read a backup.
const snapshotSourceHelp = "SOURCE is a file, - for standard input, or s3://BUCKET/PREFIX/NAME.snap. A directory or\n" +
	"s3://BUCKET/PREFIX means the continuous backup there: its newest state, or that of --at."

// sourceFlags are the flags of the commands that read a backup.
type sourceFlags struct {
	endpoint, keyFile string
	// These are for a continuous backup.
	at          momentFlag
	fromCluster string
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
	return args
}

// openedBackup is the content of a backup, which may be encrypted.
type openedBackup struct {
	io.Reader
	keys []backup.PrivateKey
	// These are set only for a single file.
	bytes  int64
	target backup.Target
	name   string
}

// sourceOfCell returns the SOURCE for another cell of the same backup. source is the SOURCE of b. It names a file if it can,
// because a directory may get a newer backup in the meantime.
func (b openedBackup) sourceOfCell(ctx context.Context, source, cell string) string {
	own, ok := backup.ParseName(b.name)
	if !ok {
		return source
	}
	list, _ := backup.List(ctx, b.target) // without it, the operator finds the file
	for _, other := range slices.Backward(list) {
		if other.Cell == cell && other.ClusterID == own.ClusterID && other.Time.Equal(own.Time) {
			return strings.TrimSuffix(b.target.String(), "/") + "/" + other.Name()
		}
	}
	return "FILE_OF_THAT_CELL"
}

// open calls fn with the backup at source; see snapshotSourceHelp. Of a scheduled backup of several cells, fn gets the
// file that restore needs, or an archive of all files if restore is nil. Reads of the backup fail when ctx ends.
func (s *sourceFlags) open(
	ctx context.Context,
	con *console,
	source string,
	restore *server.NewCluster,
	fn func(openedBackup) error,
) error {
	var b openedBackup
	var content io.ReadCloser
	err := untilInterrupted(ctx, func() (err error) { // a named pipe blocks until it has a writer
		if b.keys, err = readBackupKeys(s.keyFile); err == nil {
			content, err = s.openContent(ctx, con, source, restore, &b)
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

// openContent returns the bytes of the backup for open. For a single file it describes that file in b.
func (s *sourceFlags) openContent(
	ctx context.Context,
	con *console,
	source string,
	restore *server.NewCluster,
	b *openedBackup,
) (io.ReadCloser, error) {
	if source == standardStream {
		return io.NopCloser(con.Stdin), nil
	}
	location, name := splitSnapshotSource(source)
	target, err := newBackupTarget(location, s.endpoint)
	if err != nil {
		return nil, usageError{err, "baton snapshot"}
	}
	if name == "" {
		set, err := findBackup(ctx, target, restore)
		if err != nil {
			return nil, localError{err}
		}
		for _, file := range set {
			con.logf("the newest backup is %s", file.Name())
		}
		if len(set) > 1 {
			return openAsArchive(ctx, target, set), nil
		}
		name = set[0].Name()
	}
	r, size, err := target.Open(ctx, name)
	if err != nil {
		return nil, localError{fmt.Errorf("cannot read %s in %v: %w", name, target, err)}
	}
	b.bytes, b.target, b.name = size, target, name
	return r, nil
}

// openAsArchive returns the files of a set as one archive.
func openAsArchive(ctx context.Context, target backup.Target, set backup.Set) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		w.CloseWithError(backup.WriteArchive(w, set, func(b backup.Info) (io.ReadCloser, error) {
			file, _, err := target.Open(ctx, b.Name())
			return file, err
		}))
	}()
	return r
}

// findBackup returns the newest complete backup at target, or only the file that restore needs. A cell that is
// restored into its own cluster gets its newest file, even if other cells were down then.
func findBackup(ctx context.Context, target backup.Target, restore *server.NewCluster) (backup.Set, error) {
	if restore == nil {
		return backup.NewestSet(ctx, target)
	}
	cell := cmp.Or(restore.Cell, firstCell)
	if restore.ClusterID != "" {
		list, err := backup.List(ctx, target)
		if err != nil {
			return nil, err
		}
		for _, b := range slices.Backward(list) {
			if b.ClusterID == restore.ClusterID && b.Cell != "" && (b.Cell == cell || restore.Empty) {
				return backup.Set{b}, nil
			}
		}
	}
	set, err := backup.NewestSet(ctx, target)
	if err != nil {
		return nil, err
	}
	if b, ok := set.Find(cell); ok {
		return backup.Set{b}, nil
	}
	return set[:1], nil // enough for --empty; otherwise the restore reports the missing cell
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
