//go:build !linux

package raftlog

import "github.com/hashicorp/raft-wal/types"

// zeroingFiles changes nothing on this system.
type zeroingFiles struct{ types.VFS }
