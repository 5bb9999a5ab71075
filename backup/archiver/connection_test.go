package archiver

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/wire"
)

// slowTarget pauses before each byte of an upload.
type slowTarget struct {
	backup.Folder
	pause time.Duration
}

func (s slowTarget) Put(ctx context.Context, _ string, data io.Reader) error {
	for {
		select {
		case <-time.After(s.pause):
		case <-ctx.Done():
			return ctx.Err()
		}
		if _, err := data.Read(make([]byte, 1)); err != nil {
			return nil
		}
	}
}

func TestUploadIsJudgedByItsProgress(t *testing.T) {
	for pause, want := range map[time.Duration]error{transfer.Patience / 2: nil, 2 * transfer.Patience: transfer.ErrStalled} {
		synctest.Test(t, func(t *testing.T) {
			open := func(*wire.BackupPolicy) (backup.Target, error) { return slowTarget{pause: pause}, nil }
			c := newConnection(&Config{OpenTarget: open}, "")
			err := c.call(t.Context(), &wire.BackupPolicy{}, func(ctx context.Context, target backup.Target) error {
				return c.put(ctx, target, "a", strings.NewReader("a slow file"))
			})
			if !errors.Is(err, want) {
				t.Errorf("with pauses of %v: %v", pause, err)
			}
		})
	}
}

// appendOnlyTarget denies each deletion.
type appendOnlyTarget struct{ backup.Folder }

func (appendOnlyTarget) Remove(context.Context, string) error { return fs.ErrPermission }

func TestOnlyRetentionNeedsToDelete(t *testing.T) {
	target := appendOnlyTarget{backup.Folder(t.TempDir())}
	for range 3 {
		if err := CheckWritable(t.Context(), target, &wire.BackupPolicy{}, "n1"); err != nil {
			t.Error(err)
		}
	}
	if err := CheckWritable(t.Context(), target, &wire.BackupPolicy{RetainUs: 1}, "n1"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("with a retention: %v", err)
	}
	if left, err := target.List(t.Context(), backup.NamePrefix); err != nil || len(left) != 1 {
		t.Errorf("the probes have left %v, %v", left, err)
	}
}
