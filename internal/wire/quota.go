package wire

// The bounds of DefaultIdentityQuota.
const (
	identitySessionsDefault = 10_000
	// identityBytesMin has space for a session with a full state and a full outbox.
	identityBytesMin = 4 << 20
	identityBytesMax = 1 << 30
)

// DefaultIdentityQuota returns the quota of each user in a new cluster with the given budgets, in bytes.
//
// A user can fill the quota three times: with private sessions, shared sessions and idempotency records. That must leave space
// in both budgets for the other users. The number of opens has no quota, because the user's rate bounds it.
func DefaultIdentityQuota(redisBudget, diskBudget uint64) *Quota {
	bytes := min(redisBudget/4, diskBudget/16, identityBytesMax) >> 20 << 20
	return &Quota{Sessions: identitySessionsDefault, Bytes: max(bytes, identityBytesMin)}
}
