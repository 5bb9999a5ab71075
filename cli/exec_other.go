//go:build unix && !linux

package cli

// execSelf does nothing on systems other than Linux.
func execSelf([]string) {}
