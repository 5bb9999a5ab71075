package wire

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// A backup policy is a standing export of all data, so a lock-out must be able to tell who has set each of its parts.

// Uploads reports whether the cluster writes an archive under this policy. p may be nil.
func (p *BackupPolicy) Uploads() bool { return p.GetTarget() != "" && p.GetPause() == nil }

// BackupPart is a part of a BackupPolicy that somebody has set, and that a lock-out keeps or revokes.
type BackupPart struct {
	IsKey bool // otherwise it is the target
	// Value is the key or the target. It is empty if Maker has removed the target, or the last key.
	Value    string
	Endpoint string // of a target
	SSEKey   string // of a target
	Maker    string // the id of a Credential, or UnknownMaker
}

// ID returns a name of the part that depends only on its content.
func (b BackupPart) ID() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%t %x %x %x", b.IsKey, b.Value, b.Endpoint, b.SSEKey))
	return hex.EncodeToString(sum[:IDBytes])
}

// Parts returns the target and the keys of a policy, or their removals. p may be nil.
func (p *BackupPolicy) Parts() (parts []BackupPart) {
	makers := p.makersOrUnknown()
	if makers.Target != "" {
		parts = append(parts, BackupPart{Value: p.Target, Endpoint: p.Endpoint, SSEKey: p.SseKey, Maker: makers.Target})
	}
	for i, key := range p.GetKeys() {
		parts = append(parts, BackupPart{IsKey: true, Value: key, Maker: makers.Keys[i]})
	}
	if makers.NoKeys != "" {
		parts = append(parts, BackupPart{IsKey: true, Maker: makers.NoKeys})
	}
	return parts
}

// makersOrUnknown returns the recorded makers, or else UnknownMaker for each part. The caller must not modify the result.
func (p *BackupPolicy) makersOrUnknown() *BackupMakers {
	if p.GetMakers() != nil {
		return p.Makers
	}
	makers := &BackupMakers{Keys: slices.Repeat([]string{UnknownMaker}, len(p.GetKeys()))}
	if p.GetTarget() != "" {
		makers.Target = UnknownMaker
		if len(p.Keys) == 0 && p.ByOperator { // flags cannot have removed a key
			makers.NoKeys = UnknownMaker
		}
	}
	return makers
}

// BackupChange describes who changes a policy, and which parts the request names, even if it leaves them as they are.
type BackupChange struct {
	Maker                  string // the id of a Credential, or empty if that is unknown
	NamesTarget, NamesKeys bool
}

// RecordMakers sets the makers of p, which replaces the policy old. old may be nil.
//
// A part that stays keeps its maker, so an operator who adds a key does not vouch for a thief's key beside it. The exception
// is a part without a known maker, which goes to the first request that names it.
func (p *BackupPolicy) RecordMakers(old *BackupPolicy, c BackupChange) {
	former := old.makersOrUnknown()
	choose := func(formerMaker string, isNew, isNamed bool) string {
		if isNew || isNamed && formerMaker == UnknownMaker {
			return cmp.Or(c.Maker, UnknownMaker)
		}
		return formerMaker
	}
	// Whoever controls the key of the server-side encryption can make the files unreadable, so that key is a part of the
	// target. But a request that names only that key does not vouch for the target of somebody else.
	hasNewSSEKey := p.SseKey != "" && p.SseKey != old.GetSseKey()
	makers := &BackupMakers{Target: choose(former.Target, !p.HasSameTarget(old) || hasNewSSEKey && c.NamesTarget, c.NamesTarget)}
	if hasNewSSEKey && makers.Target != c.Maker {
		makers.Target = UnknownMaker
	}
	for _, key := range p.Keys {
		var formerMaker string
		if i := slices.Index(old.GetKeys(), key); i >= 0 {
			formerMaker = former.Keys[i]
		}
		makers.Keys = append(makers.Keys, choose(formerMaker, formerMaker == "", c.NamesKeys))
	}
	if len(p.Keys) == 0 {
		makers.NoKeys = choose(former.NoKeys, len(old.GetKeys()) > 0 || c.NamesKeys && former.NoKeys == "", c.NamesKeys)
	}
	p.Makers = makers
}
