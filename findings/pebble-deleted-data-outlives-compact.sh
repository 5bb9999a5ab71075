#!/usr/bin/env bash
# pebble v2.1.7: deleted data outlives a manual compaction of all keys, and a restart. With value separation, a compaction
# copies only the references of the values that remain, so a deleted value stays in its blob file for as long as a
# neighbour lives. The MANIFEST names the first and the last key of each table that ever existed, and pebble keeps the
# previous MANIFEST after it has written a new one.
#
# Expected, until a test of erasure showed otherwise: after Compact no file has the deleted key or its value.
# Seen:
#   after Compact: key in [MANIFEST], value in [blob]
#   after a restart: key in [MANIFEST], value in [blob]
#
# Baton's erasure rewrites the tables that refer to such files, and replaces the MANIFEST (fsm/database/compaction.go).
set -euo pipefail
script=$(realpath "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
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
	o := &pebble.Options{FormatMajorVersion: pebble.FormatValueSeparation, DisableWAL: true}
	o.Experimental.EnableColumnarBlocks = func() bool { return true }
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 512, MaxBlobReferenceDepth: 10, TargetGarbageRatio: 0.2}
	}
	return must(pebble.Open("db", o))
}

func random() []byte {
	b := make([]byte, 4000)
	rand.Read(b)
	return b
}

// kinds returns the kinds of files that contain text.
func kinds(text []byte) (found []string) {
	for _, path := range must(filepath.Glob("db/*")) {
		if bytes.Contains(must(os.ReadFile(path)), text) {
			kind, _, _ := strings.Cut(filepath.Base(path), "-")
			found = append(found, strings.TrimLeft(kind, "0123456789."))
		}
	}
	return found
}

func main() {
	db, key, value := open(), []byte("account-to-forget"), random()
	must(0, db.Set(key, value, pebble.NoSync))
	for i := range 50 {
		must(0, db.Set(fmt.Append(nil, "other-", i), random(), pebble.NoSync))
	}
	must(0, db.Flush())
	must(0, db.Delete(key, pebble.NoSync))
	must(0, db.Flush())
	must(0, db.Compact(context.Background(), []byte("a"), []byte("z"), false))
	time.Sleep(2 * time.Second) // obsolete files are deleted in the background
	must(0, db.Close())
	fmt.Printf("after Compact: key in %v, value in %v\n", kinds(key), kinds(value[:64]))
	must(0, open().Close())
	fmt.Printf("after a restart: key in %v, value in %v\n", kinds(key), kinds(value[:64]))
}
GO
export CGO_ENABLED=0
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 github.com/cockroachdb/swiss@v0.0.0-20260820225851-333444432258 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go run . 2>/dev/null | tee seen
sed -n 's/^#   //p' "$script" | diff - seen
