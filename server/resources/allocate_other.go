//go:build !linux

package resources

import "os"

// allocate gives an empty file a size, and takes that much of the disk.
func allocate(f *os.File, bytes int64) error { return writeNoise(f, bytes) }
