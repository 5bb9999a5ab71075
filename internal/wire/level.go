package wire

import "errors"

// A feature level is a version of the formats of log and snapshots. A build reads the levels from OldestLevel to
// FeatureLevel, and writes only the cluster's level, which an operator raises after an upgrade. Until then the previous
// build can return.

const (
	// FeatureLevel is the highest feature level that this build can read.
	FeatureLevel = 7
	// OldestPeerLevel is the feature level of the former release, whose nodes can run beside this build. A cluster of a lower
	// level rises to it without an operator, and so does a restored cluster.
	OldestPeerLevel = 6
	// OldestLevel is the lowest feature level of the files that this build opens: data directories, backups and their logs.
	// It never rises, so the rules of each level from it on stay in the code.
	OldestLevel = 5
)

// ErrLevelTooOld is wrapped by the errors of CheckOldestLevel and CheckPeerLevel.
var ErrLevelTooOld = errors.New("too old for this build")

// CheckOldestLevel returns WRONG_VERSION if level is below OldestLevel. subject names what has the level, such as
// "the backup".
func CheckOldestLevel(subject string, level uint32) error {
	return checkLevelFrom(OldestLevel, level, subject, "use the release that wrote it")
}

// CheckPeerLevel returns WRONG_VERSION if a running cluster reports a level below OldestPeerLevel.
func CheckPeerLevel(level uint32) error {
	return checkLevelFrom(OldestPeerLevel, level, "the cluster", "stop all its nodes, and then start them with this build")
}

// checkLevelFrom accepts level 0, which a node has until it belongs to a cluster.
func checkLevelFrom(oldest, level uint32, subject, advice string) error {
	if level == 0 || level >= oldest {
		return nil
	}
	return Errorf(
		Code_WRONG_VERSION,
		"%s has feature level %d, which is %w (the oldest supported level is %d): %s",
		subject, level, ErrLevelTooOld, oldest, advice,
	)
}
