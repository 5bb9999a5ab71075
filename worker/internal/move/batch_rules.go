package move

import "github.com/baton-cluster/baton/migrate"

// This file has the reasons for which the source leaves a session out of a batch. Such a session is served here until
// it moves alone (H11). To add a reason, add a case to the earliest function that can know it: the rules only look at
// their arguments, and source_batch.go serves the session again. Then add the reason to the table in migrate/DESIGN.md.
// If the rule needs another property of the session, add a field to Status, and set it in the worker's move_actors.go.
//
// A session also leaves its batch if a step takes too long for it; see batchSuspendGrace and BatchFreezeGrace.

// mayJoinBatch is asked when the director plans a batch for the given epoch of a session, again when the batch begins,
// and once more at the freeze.
func mayJoinBatch(session Status, epoch uint64) bool {
	switch {
	case !session.Serving, session.Epoch != epoch: // the session's state would have to be read from the log
		return false
	case session.HandlerRuns: // the others would wait for the handler
		return false
	case session.KnownClients > migrate.BatchedClientsMax: // the pivot would become too large
		return false
	}
	return true
}

// mayFreezeInBatch is asked at the freeze. The list warm names the session's clients that have a stream to the target.
func mayFreezeInBatch(session Status, epoch uint64, warm [][]byte) bool {
	for _, client := range session.Connected {
		if !isWarm(warm, client) { // a batch disconnects no client
			return false
		}
	}
	return mayJoinBatch(session, epoch)
}

// capture is what the source has learned about a session of a batch during its freeze.
type capture struct {
	isChangeKnown bool  // see Frozen.LastChange
	hookErr       error // of the application's Freeze hook
	live          []byte
}

// mayTravelInBatch is asked last, before the session becomes part of the batch's snapshot.
func mayTravelInBatch(c capture) bool {
	switch {
	case !c.isChangeKnown: // the others would wait for a Claim
		return false
	case c.hookErr != nil:
		return false
	case len(c.live) > migrate.BatchedLiveBytesMax: // the others would wait for the transfer
		return false
	}
	return true
}
