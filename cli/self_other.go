//go:build unix && !linux

package cli

// startOver is not done here.
func startOver([]string) {}
