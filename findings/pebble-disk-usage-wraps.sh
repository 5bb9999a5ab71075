#!/usr/bin/env bash
# pebble v2.1.7 with value separation: Metrics.DiskSpaceUsage omits the blob files that Open has found. When these files
# are deleted later, their size is subtracted all the same, and the unsigned figure wraps around.
#
# Expected from its documentation: the figure is close to the size of the files at all three times.
# Seen:
#   written: files 20 MB, DiskSpaceUsage 20 MB
#   reopened: files 20 MB, DiskSpaceUsage 0 MB
#   deleted and compacted: files 0 MB, DiskSpaceUsage 18446744073689 MB
#
# Baton adds up the sizes of the files itself (fsm/database/stats.go).
set -euo pipefail
script=$(realpath "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func open() *pebble.DB {
	o := &pebble.Options{FormatMajorVersion: pebble.FormatValueSeparation, DisableWAL: true, MemTableSize: 64 << 20}
	o.Experimental.EnableColumnarBlocks = func() bool { return true }
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 512, MaxBlobReferenceDepth: 10, TargetGarbageRatio: 0.2}
	}
	return must(pebble.Open("db", o))
}

func report(when string, db *pebble.DB) {
	time.Sleep(2 * time.Second) // obsolete files are deleted in the background
	var files int64
	for _, e := range must(os.ReadDir("db")) {
		files += must(e.Info()).Size()
	}
	fmt.Printf("%s: files %d MB, DiskSpaceUsage %d MB\n", when, files/1e6, db.Metrics().DiskSpaceUsage()/1e6)
}

func main() {
	db, value := open(), make([]byte, 100_000)
	for i := range 200 {
		rand.Read(value)
		must(0, db.Set(fmt.Append(nil, "key-", i), value, pebble.NoSync))
	}
	must(0, db.Flush())
	report("written", db)
	must(0, db.Close())
	db = open()
	report("reopened", db)
	for i := range 200 {
		must(0, db.Delete(fmt.Append(nil, "key-", i), pebble.NoSync))
	}
	must(0, db.Flush())
	must(0, db.Compact(context.Background(), []byte("a"), []byte("z"), false))
	report("deleted and compacted", db)
}
GO
export CGO_ENABLED=0
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 github.com/cockroachdb/swiss@v0.0.0-20260820225851-333444432258 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go run . 2>/dev/null | tee seen
sed -n 's/^#   //p' "$script" | diff - seen
