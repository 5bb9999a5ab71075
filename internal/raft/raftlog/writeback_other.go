//go:build !linux

package raftlog

import "os"

func flushRange(*os.File, int64, int64) {}
