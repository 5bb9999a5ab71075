package wire

import (
	"path/filepath"
	"strings"
)

// OutvotedDirMark is in the name of each directory in which a node keeps a database that most voters have disagreed with.
const OutvotedDirMark = "outvoted-"

// IsOutvotedDir reports whether a directory that a node has set aside holds such a database, and not damaged files.
func IsOutvotedDir(path string) bool { return strings.Contains(filepath.Base(path), OutvotedDirMark) }
