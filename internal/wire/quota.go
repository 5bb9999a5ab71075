package wire

const (
	identitySessionsDefault = 10_000
	// identityBytesMin has space for a session with a full state and a full outbox.
	identityBytesMin = 4 << 20
)

// DefaultIdentityQuota returns the quota of each user in a new cluster with the given disk budget, in bytes. With tasks,
// unread messages and idempotency records a user can hold up to three times the quota, so twenty users leave space.
func DefaultIdentityQuota(diskBudget uint64) *Quota {
	return &Quota{Sessions: identitySessionsDefault, Bytes: max(diskBudget/64>>20<<20, identityBytesMin)}
}
