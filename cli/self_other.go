//go:build unix && !linux

package cli

import "errors"

// startOver is not done here.
func startOver([]string) {}

// giveWay is not done here: niceness is a thread's own.
func giveWay(int) error { return errors.ErrUnsupported }
