// Package store, which is not a stable API, holds the replicated tables and their
// rules: cluster, workers, sessions, migrations, jobs, and the records of closed
// sessions. It is a pure function of the log: all replicas that apply the same entries
// hold the same tables, return the same results and have the same hash.
//
// It has no clock (time comes with the entry), no randomness, no goroutine, no lock and
// no map order in any output, because any of these would let replicas differ. It does
// not decode entries or write files (package fsm does). It does not choose owners; it
// only refuses commands that break the rules.
//
// The code map: store.go has the tables and Apply. worker.go, session.go, attach.go,
// write.go, migration.go, job.go and keyring.go have one function per command. row.go
// has the session row, index.go the derived indexes and copy-on-write, pack.go the
// compact form of detached sessions, hash.go the state hash, and read.go the queries.
// snapshot.go and encode.go write snapshots, and load.go reads them. cell.go,
// roster.go, slots.go, parcel.go and outgoing.go have the rules of cells.
package store
