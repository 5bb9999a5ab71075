#!/usr/bin/env bash
# pebble v2.1.7 with value separation: if the rewrite of a blob file fails, BackgroundError is not called, although it is
# for a flush or any other compaction. The error is only in the argument of BlobFileRewriteEnd. Pebble then begins the
# rewrite again without a pause, so a program that stops at BackgroundError goes on, with one processor busy.
#
# Guess before the run, from pebble's source after a simulation stood still: as above. Its documentation suggests that
# BackgroundError gets all errors of background work.
# Seen, on a file system that refuses three files of rewrites and then works:
#   failed rewrites 3, background errors 0
#
# Baton treats both alike (fsm/database/config.go).
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type flakyFS struct {
	vfs.FS
	refusals atomic.Int32
}

func (fs *flakyFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-blob-file-rewrite" && fs.refusals.Add(1) <= 3 {
		return nil, errors.New("the disk has failed")
	}
	return fs.FS.Create(name, category)
}

func main() {
	var failed, reported atomic.Int32
	rewritten := make(chan struct{}, 100)
	o := &pebble.Options{
		FS: &flakyFS{FS: vfs.NewMem()}, FormatMajorVersion: pebble.FormatValueSeparation,
		EventListener: &pebble.EventListener{
			BackgroundError: func(error) { reported.Add(1) },
			BlobFileRewriteEnd: func(info pebble.BlobFileRewriteInfo) {
				if info.Err != nil {
					failed.Add(1)
				} else {
					rewritten <- struct{}{}
				}
			},
		},
	}
	o.Experimental.EnableColumnarBlocks = func() bool { return true }
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 512, MaxBlobReferenceDepth: 10, TargetGarbageRatio: 0.1}
	}
	db, value := must(pebble.Open("db", o)), make([]byte, 20000)
	rand.Read(value)
	for _, key := range []string{"a", "b", "c"} {
		must(0, db.Set([]byte(key), value, pebble.Sync))
	}
	must(0, db.Flush())
	must(0, db.Delete([]byte("b"), pebble.Sync))
	must(0, db.Compact(context.Background(), []byte("a"), []byte("d"), false))
	<-rewritten
	must(0, db.Close())
	fmt.Printf("failed rewrites %d, background errors %d\n", failed.Load(), reported.Load())
}
GO
export CGO_ENABLED=0
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 github.com/cockroachdb/swiss@v0.0.0-20260820225851-333444432258 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go build -o finding .
timeout 60 ./finding 2>/dev/null | tee seen
echo 'failed rewrites 3, background errors 0' | diff - seen
