//go:build !linux

package supervise

import "errors"

// ErrNone is returned if this process has no supervisor.
var ErrNone = errors.New("this process has no supervisor")

// Start does nothing: only Linux reports the end of any process at once.
func Start() error { return ErrNone }

// Exec is not supported on this platform.
func Exec([]string) error { return errors.ErrUnsupported }

// Hold returns ErrNone.
func Hold(Notice) error { return ErrNone }

// Status returns the zero State.
func Status() State { return State{} }
