// Package checker judges what clients saw. A Ledger collects their calls, pushes and
// moves; Check compares it with what the cluster says: lost or doubled writes, stale reads,
// two owners of one epoch.
package checker
