//go:build unix && !linux

package main

import "errors"

// giveWay is not done here: niceness is a thread's own.
func giveWay(int) error { return errors.ErrUnsupported }
