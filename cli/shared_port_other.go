//go:build !linux

package cli

func preferSecondListener(uintptr) {}
