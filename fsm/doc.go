// Package fsm, which is not a stable API, adapts package store to Raft. It decodes log
// entries, applies them under a lock, takes and restores snapshots, and keeps the state
// hashes by which replicas are compared.
//
// It defines three persisted formats: the log entry (entry.go), the Raft snapshot, which names a
// checkpoint of the database (manifest.go), and the backup (backup_file.go). All are versioned,
// and validated before use.
//
// It has no rules about sessions (see store), uses no time other than the entries' log
// time, and proposes nothing (see cluster).
package fsm
