//go:build !linux

package datadir

// bootID returns "": this system has no known boot id, so a restarted node
// waits until its previous incarnation is fenced.
func bootID() string { return "" }

func localFileSystem(int) bool { return false }
