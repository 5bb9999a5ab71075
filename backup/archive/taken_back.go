package archive

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// takenBackMax bounds the lines of each kind that TakenBack returns, so that many expulsions cannot hide a lock-out.
const takenBackMax = 500

// TakenBack lists, for an operator, each withdrawal of access that the chain has after a restored state. The log also has the
// commands that the cluster refused, so the list may have too much. If it may have too little, its last line says so.
//
// If ofSession is set, only single sessions are restored, whose revocations stay. The list then has the expulsions from
// the sessions that match.
func (r *Reader) TakenBack(ctx context.Context, chain *Chain, restored *state.Reader, ofSession func(id string) bool) []string {
	list := withdrawals{restored: restored, ofSession: ofSession, seen: map[string]bool{}, counts: map[string]int{}}
	scanned, hasGap := restored.Index(), false
	err := r.eachSegment(ctx, chain.SegmentsAfter(scanned), func(f File, s *fsm.Segment) (bool, error) {
		hasGap = hasGap || f.First > scanned+1
		for _, e := range s.Entries {
			if e.GetIndex() <= scanned {
				continue
			}
			entry, err := decode(f, e)
			if err != nil {
				return false, err
			}
			list.addEntry(entry)
			scanned = e.GetIndex()
		}
		return true, nil
	})
	list.addAccess()
	switch {
	case err != nil:
		return append(list.lines, "and perhaps more, because a later file is unreadable: "+wire.AsError(err).Message)
	case hasGap || len(chain.Bases) > 0 && chain.Bases[len(chain.Bases)-1].Last > scanned:
		return append(list.lines, "and perhaps more, because the archive has a gap after this moment")
	case list.isCut:
		return append(list.lines, fmt.Sprintf("and more: only the first %d of each kind are listed", takenBackMax))
	}
	return list.lines
}

// BytesAfter returns the size of the segments after the cut, which TakenBack reads.
func (c Cut) BytesAfter() (bytes int64) {
	if c.Chain == nil {
		return 0
	}
	last := c.Base.Last
	if n := len(c.Segments); n > 0 {
		last = c.Segments[n-1].Last
	}
	for _, f := range c.Chain.SegmentsAfter(last) {
		bytes += f.Bytes
	}
	return bytes
}

// withdrawals collects the lines of TakenBack.
type withdrawals struct {
	restored  *state.Reader
	ofSession func(id string) bool

	lines  []string
	seen   map[string]bool
	counts map[string]int // by format
	isCut  bool
	wallUS int64             // of the present entry
	access *wire.AccessRules // the last value of each rule that has changed
}

func (w *withdrawals) add(format string, args ...any) {
	switch text := fmt.Sprintf(format, args...); {
	case w.seen[text]:
	case w.counts[format] == takenBackMax:
		w.isCut = true
	default:
		w.seen[text] = true
		w.counts[format]++
		w.lines = append(w.lines, FormatTime(TimeOf(w.wallUS))+"  "+text)
	}
}

func (w *withdrawals) addEntry(e *wire.Entry) {
	w.wallUS = e.GetWallUs()
	for _, c := range e.GetCommands() {
		for _, user := range c.GetWrite().GetExpel() {
			if w.ofSession == nil || w.ofSession(c.Session()) {
				w.add("user %q was expelled from session %q", user, c.Session())
			}
		}
		if w.ofSession == nil {
			w.addCommand(c)
		}
	}
}

func (w *withdrawals) addCommand(c *wire.Command) {
	switch revoke := c.GetRevoke(); {
	case revoke != nil && revoke.GetSession() == "":
		w.add("user %q was revoked in all sessions", revoke.GetIdentity())
	case revoke != nil && revoke.GetIdentity() == "":
		w.add("all clients of session %q were revoked", revoke.GetSession())
	case revoke != nil:
		w.add("user %q was revoked in session %q", revoke.GetIdentity(), revoke.GetSession())
	case c.GetReplaceSecret() != nil && w.restored.HasSession(c.Session()):
		w.add("the secret of session %q was replaced", c.Session())
	case c.GetRevokeApiToken() != nil:
		if token := w.restored.APITokenByHash(c.GetRevokeApiToken().GetHash()); token != nil {
			w.add("the API token %q was revoked", token.GetName())
		}
	case c.GetSetLimits() != nil:
		w.access = w.access.With(c.GetSetLimits().GetAccess())
	case c.GetSetTrust() != nil:
		w.addTrust(c.GetSetTrust())
	case c.GetSetBackupPolicy() != nil:
		p, old := c.GetSetBackupPolicy().GetPolicy(), w.restored.BackupPolicy()
		if p.GetByOperator() && !slices.Equal(p.GetKeys(), old.GetKeys()) {
			w.add("the keys of backups were changed to [%s]", strings.Join(p.GetKeys(), ", "))
		}
	}
}

// addAccess lists the access rules whose last value differs from the restored one.
func (w *withdrawals) addAccess() {
	for _, rule := range w.access.GetRules() {
		if rule.GetValue() != w.restored.Cluster().GetAccess().Find(rule.GetName()).GetValue() {
			w.lines = append(w.lines, fmt.Sprintf(
				"the setting %s was last changed to %q: check that value, and set it before clients can reach the node",
				rule.GetName(), rule.Describe()))
		}
	}
}

// addTrust also lists the credentials that were created after the restored state, because their certificates stay valid.
func (w *withdrawals) addTrust(c *wire.SetTrust) {
	for _, now := range c.GetTrust().GetCredentials() {
		isSame := func(old *wire.Credential) bool {
			return old.GetId() == now.GetId() && old.GetRevoked() && old.GetLockedOut() == now.GetLockedOut()
		}
		switch {
		case !now.GetRevoked() || slices.ContainsFunc(w.restored.Trust().GetCredentials(), isSame):
		case now.GetLockedOut():
			w.add("%q, with the role %s, was locked out", now.GetName(), now.GetRole())
		default:
			w.add("%q, with the role %s, was revoked", now.GetName(), now.GetRole())
		}
	}
	if keys := c.GetLockOut().GetKeys(); keys != nil {
		w.access = c.GetLockOut().GetAccess()
		w.add("a lock-out replaced the cluster's keys by generation %d", keys.GetGeneration())
	}
}
