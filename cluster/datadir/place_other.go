//go:build !linux

package datadir

// bootID returns "", because the kernel's boot id is read only on Linux. A restarted node then cannot prove that its
// previous process has ended (see DirLock.Place), and waits until its previous incarnation is fenced.
func bootID() string { return "" }

func identifyFile(string) fileID { return fileID{} }

func localFileSystem(int) bool { return false }
