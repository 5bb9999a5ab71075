package cluster

import (
	"fmt"
	"log"
	"os"
)

// stdlogThief is the type name of the writer that capnslog, a dependency of raft-wal, installs in Go's standard logger
// when the program starts. Under an init system, that writer redirects the whole program's log to systemd's journal.
const stdlogThief = "capnslog.packageWriter"

// init restores the standard logger. It runs after the library's init, because
// this package imports the library, and before the program's main package,
// which may change the logger again.
func init() {
	if fmt.Sprintf("%T", log.Writer()) == stdlogThief {
		log.SetOutput(os.Stderr)
		log.SetFlags(log.LstdFlags)
	}
}
