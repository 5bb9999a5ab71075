#!/usr/bin/env bash
# pebble v2.1.7 with value separation: if the block that holds a separated value fails its checksum, DB.Get returns an
# empty value and no error. The error comes only from the Close of the returned io.Closer, which callers usually defer
# and ignore. An iterator's ValueAndErr reports it, and so does Get for a value that lies in a table.
#
# Guess before the run: Get returns the error in both cases.
# Seen:
#   in a table: Get error true
#   separated: Get error false, 0 bytes, Close error true
#
# Baton checks the result of Close (fsm/database/db.go).
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func open(dir string, separate bool) *pebble.DB {
	o := &pebble.Options{
		FormatMajorVersion: pebble.FormatValueSeparation,
		EventListener:      &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	o.Experimental.EnableColumnarBlocks = func() bool { return true }
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: separate, MinimumSize: 512, MaxBlobReferenceDepth: 10}
	}
	return must(pebble.Open(dir, o))
}

func main() {
	for _, suffix := range []string{"sst", "blob"} {
		db, value := open(suffix, suffix == "blob"), make([]byte, 20000)
		rand.Read(value)
		must(0, db.Set([]byte("key"), value, pebble.Sync))
		must(0, db.Flush())
		must(0, db.Close())
		path := must(filepath.Glob(suffix + "/*." + suffix))[0]
		data := must(os.ReadFile(path))
		data[len(data)/2] ^= 1
		must(0, os.WriteFile(path, data, 0o600))
		got, closer, err := open(suffix, suffix == "blob").Get([]byte("key"))
		if suffix == "sst" || err != nil {
			fmt.Println("in a table: Get error", err != nil)
		} else {
			fmt.Printf("separated: Get error false, %d bytes, Close error %v\n", len(got), closer.Close() != nil)
		}
	}
}
GO
export CGO_ENABLED=0
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 github.com/cockroachdb/swiss@v0.0.0-20260820225851-333444432258 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go run . 2>/dev/null | tee seen
printf 'in a table: Get error true\nseparated: Get error false, 0 bytes, Close error true\n' | diff - seen
