// Package checker verifies the history that clients observed. A Ledger records
// their calls, pushes and moves. CheckHistory compares these with the cluster's
// records, and finds lost or duplicated writes, stale reads, and epochs with
// two owners. Findings.CheckStream finds holes, doubles and disorder in the
// messages of a stream. The package is not a stable API.
package checker
