//go:build unix && !linux

package main

import "errors"

// setProcessNice is only supported on Linux.
func setProcessNice(int) error { return errors.ErrUnsupported }
