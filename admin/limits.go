package admin

import "context"

// Limits apply to the whole cluster. They are stored in its log, and can be changed while it
// runs.
type Limits struct {
	RedisBudget Budget `json:"redis_budget"`
	DiskBudget  Budget `json:"disk_budget"`
	LeaseUS     int64  `json:"lease_us"` // how long a lease lasts
	// SessionItems bounds the items in the collections of each session, in bytes.
	SessionItems uint64 `json:"session_items"`
	// EraseWithinUS is how long deleted data may stay in the files of a running node.
	EraseWithinUS int64 `json:"erase_within_us"`
	// Identity bounds each user, by the name that the authorization returned.
	Identity Quota `json:"identity"`
	// AddressBytes bounds the sessions of each client address, in bytes. An address is an IPv4 address, or the first 64 bits
	// of an IPv6 address. 0, the default, means no bound.
	AddressBytes uint64 `json:"address_bytes"`
	// Keys bounds the data that users of the Redis port may store, by key prefix.
	Keys []KeyQuota `json:"keys"`
	// Tuning has the values that the cluster has set. OwnTuning has the values from the configuration of the node that has
	// responded, which that node follows where the cluster has set none.
	Tuning    Tuning `json:"tuning"`
	OwnTuning Tuning `json:"own_tuning"`
	// Access has the rules that were set. A fingerprint stands for public keys, and for the query of a URL.
	Access AccessRules `json:"access"`
	// KeysProblem is the leader's NodeStatus.KeysProblem after a change of the setting auth.
	KeysProblem string `json:"keys_problem,omitempty"`
	// Lagging names the cells that have not confirmed a change. They catch up by themselves.
	Lagging []string `json:"lagging,omitempty"`
}

// Quota bounds the resources of one user. 0 means no bound.
type Quota struct {
	Sessions uint64 `json:"sessions"` // open sessions
	Bytes    uint64 `json:"bytes"`    // total size of these sessions
}

// KeyQuota bounds the total size in bytes of all keys with a prefix, whichever user wrote
// them.
type KeyQuota struct {
	Prefix string `json:"prefix"`
	Used   uint64 `json:"used"`
	Limit  uint64 `json:"limit"` // 0: no bound
}

// LimitsChange is the request of SetLimits. A field that is 0 leaves its limit
// unchanged.
type LimitsChange struct {
	RedisBudget uint64 `json:"redis_budget,omitempty"` // in bytes
	DiskBudget  uint64 `json:"disk_budget,omitempty"`  // in bytes
	LeaseUS     int64  `json:"lease_us,omitempty"`     // 200 ms to 5 s
	// SessionItems is in bytes. A session that has more can only shrink.
	SessionItems uint64 `json:"session_items,omitempty"`
	// EraseWithinUS is from 30 s to a year.
	EraseWithinUS int64 `json:"erase_within_us,omitempty"`
	// Identity and AddressBytes replace quotas; nil: unchanged.
	Identity     *Quota  `json:"identity,omitempty"`
	AddressBytes *uint64 `json:"address_bytes,omitempty"`
	// Keys sets the limit of one prefix; nil: unchanged.
	Keys *KeyQuota `json:"keys,omitempty"`
	// Access changes the rules that it names, in one step.
	Access AccessRules `json:"access,omitempty"`
	// Tuning changes the fields that are set in it.
	Tuning Tuning `json:"tuning,omitzero"`
	By     string `json:"by,omitempty"`
}

// Limits returns the cluster's limits.
func (a *Client) Limits(ctx context.Context) (Limits, error) {
	return call(ctx, a, MethodLimits, struct{}{})
}

// SetLimits changes the cluster's limits, and returns all of them. A budget may be set
// below the current usage; sessions can then only shrink. It returns BAD_REQUEST if a value is
// out of range.
func (a *Client) SetLimits(ctx context.Context, c LimitsChange) (Limits, error) {
	return call(ctx, a, MethodSetLimits, c)
}
