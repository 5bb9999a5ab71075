package handlers

// SetStateVersion declares the version of the state that the handlers read and write. The default is 0.
// Raise it only for a change that older builds cannot read: builds with equal state versions share
// sessions, and can be rolled back freely. It panics if version is 0, or if it is called twice.
//
// A session records the version of the node on which it was opened, and never gets an owner with a
// lower version. If there is no other node, attaching and calling fail with [baton.ErrStateTooNew],
// and the session's alarms, tasks and messages wait.
//
// upgrade converts the state of an older session. It runs when such a session becomes active on this
// node, before any other handler or query; from is the session's version, which may be several versions
// behind. Its writes commit once, together with the new version. After an error, a panic or the time limit
// nothing is written: calls and queries fail with [baton.ErrUpgradeFailed], other work waits, and upgrade
// runs again after a pause that doubles from a second to a minute. upgrade may be nil if the handlers
// read older state as it is. In upgrade, the Set of a typed key or item drops the stored fields that its
// type does not declare.
func (m *Mux) SetStateVersion(version uint32, upgrade func(tx *Tx, from uint32) error) {
	if version == 0 {
		panic("baton: a declared state version is at least 1")
	}
	mustBeNew("the state version", m.stateVersion != 0)
	m.stateVersion, m.onUpgrade = version, upgrade
}
