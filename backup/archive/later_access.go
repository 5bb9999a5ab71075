package archive

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// Withdrawal is a revocation, or the replacement of a secret, that has come after a restored state.
type Withdrawal struct {
	Command *wire.Command
	// Subject is "token:NAME", "user:NAME" or "session:ID". By is who has asked for it, if the log says so.
	Subject, By string
	Text        string // for operators, with the time
	IsLifted    bool

	earlier *Withdrawal // of the same user and session, which a lift of this one ends too
}

// LaterAccess is what a chain shows of the changes of access after a restored state.
type LaterAccess struct {
	Withdrawals []*Withdrawal
	// Settings has the last operators, lock-outs and access rules, and Changes says how those differ from the restored ones.
	Settings store.AccessSettings
	Changes  []string
	// TakenBack lists what a restore cannot repeat, as Reader.TakenBack does.
	TakenBack []string
}

// ReadLaterAccess reads a chain beyond a restored state. The log also has the commands that the cluster refused, so it follows
// the store's rules for those that it looks at.
func (r *Reader) ReadLaterAccess(ctx context.Context, chain *Chain, restored *state.Reader) LaterAccess {
	a := &laterAccess{restored: restored, revocations: map[[2]string]*Withdrawal{}, bySubject: map[string]*Withdrawal{}}
	a.Settings = store.AccessSettings{Trust: restored.Trust(), Rules: restored.Cluster().GetAccess()}
	others := newLineList()
	doubt := r.eachLaterEntry(ctx, chain, restored.Index(), func(index uint64, e *wire.Entry) {
		others.addExpulsions(e, func(string) bool { return true })
		a.index, a.wallUS = index, e.GetWallUs()
		for _, c := range e.GetCommands() {
			a.addCommand(c)
			if p := c.GetSetBackupPolicy().GetPolicy(); p.GetByOperator() && !slices.Equal(p.GetKeys(), restored.BackupPolicy().GetKeys()) {
				others.add(e.GetWallUs(), "the keys of backups were changed to %v", p.GetKeys())
			}
		}
	})
	if n := len(chain.Bases); doubt != "" && n > 0 && chain.Bases[n-1].Last > restored.Index() {
		if base := store.NewOutline(); r.LoadBase(ctx, chain.Bases[n-1], base) == nil {
			a.wallUS = chain.Bases[n-1].Time.UnixMicro()
			a.addBase(base.Reader)
		}
	}
	a.describeChanges()
	a.TakenBack = others.end(doubt)
	return a.LaterAccess
}

type laterAccess struct {
	LaterAccess
	restored    *state.Reader
	revocations map[[2]string]*Withdrawal // by session and identity
	bySubject   map[string]*Withdrawal    // those of tokens
	// index and wallUS are those of the present entry, and rulesIndex is that of the last change of the access rules.
	index, rulesIndex uint64
	wallUS            int64
}

func (a *laterAccess) add(c *wire.Command, subject, by, what string) *Withdrawal {
	w := &Withdrawal{Command: c, Subject: subject, By: by, Text: FormatTime(TimeOf(a.wallUS)) + "  " + what}
	if by != "" {
		w.Text += fmt.Sprintf(" by %q", by)
	}
	a.Withdrawals = append(a.Withdrawals, w)
	return w
}

func (a *laterAccess) addCommand(c *wire.Command) {
	switch k := c.GetKind().(type) {
	case *wire.Command_Revoke:
		a.addRevoke(k.Revoke)
	case *wire.Command_LiftRevocation:
		key := [2]string{k.LiftRevocation.GetSession(), k.LiftRevocation.GetIdentity()}
		if w := a.revocations[key]; w != nil && w.Command.GetRevoke().GetIssuedUs() <= k.LiftRevocation.GetIssuedUs() {
			for ; w != nil; w = w.earlier {
				w.IsLifted = true
			}
		}
	case *wire.Command_ReplaceSecret:
		a.addSecret(c)
	case *wire.Command_RevokeApiToken:
		a.addToken(a.restored.APITokenByHash(k.RevokeApiToken.GetHash()))
	case *wire.Command_SetLimits:
		if rules := k.SetLimits.GetAccess(); rules != nil {
			a.Settings.Rules, a.rulesIndex = a.Settings.Rules.With(rules), a.index
		}
	case *wire.Command_SetTrust:
		a.addTrust(k.SetTrust)
	}
}

func (a *laterAccess) addRevoke(v *wire.Revoke) {
	session, user := v.GetSession(), v.GetIdentity()
	subject, what := "session:"+session, fmt.Sprintf("user %q was revoked in session %q", user, session)
	switch s := a.restored.Header(session); {
	case v.GetIssuedUs() <= 0, user == "" && (s == nil || cmp.Or(v.GetFirstEpoch(), s.FirstEpoch) != s.FirstEpoch):
		return
	case user == "":
		what = fmt.Sprintf("all clients of session %q were revoked", session)
	case session == "":
		subject, what = "user:"+user, fmt.Sprintf("user %q was revoked in all sessions", user)
	}
	key := [2]string{session, user}
	if former := a.revocations[key]; former == nil || former.IsLifted || !proto.Equal(former.Command.GetRevoke(), v) {
		w := a.add(&wire.Command{Kind: &wire.Command_Revoke{Revoke: v}}, subject, v.GetBy(), what)
		w.earlier, a.revocations[key] = former, w
	}
}

func (a *laterAccess) addSecret(c *wire.Command) {
	if s := a.restored.Header(c.Session()); s != nil && s.FirstEpoch == c.GetReplaceSecret().GetFirstEpoch() {
		a.add(c, "session:"+s.ID, "", fmt.Sprintf("the secret of session %q was replaced", s.ID))
	}
}

// addToken adds the revocation of a token of the restored state. t may be nil.
func (a *laterAccess) addToken(t *wire.APIToken) {
	if subject := "token:" + t.GetName(); t != nil && a.bySubject[subject] == nil {
		c := &wire.Command{Kind: &wire.Command_RevokeApiToken{RevokeApiToken: &wire.RevokeAPIToken{Hash: t.GetHash()}}}
		a.bySubject[subject] = a.add(c, subject, "", fmt.Sprintf("the API token %q was revoked", t.GetName()))
	}
}

func (a *laterAccess) addTrust(c *wire.SetTrust) {
	if c.GetTrust().GetVersion() <= a.Settings.Trust.GetVersion() { // another command with this version has come first
		return
	}
	a.Settings.Trust = c.GetTrust()
	if lockOut := c.GetLockOut(); lockOut != nil {
		a.Settings.Rules, a.rulesIndex = lockOut.GetAccess(), a.index
		for _, t := range a.restored.APITokens() {
			if !slices.ContainsFunc(lockOut.GetKeptTokens(), func(hash []byte) bool { return bytes.Equal(hash, t.GetHash()) }) {
				a.addToken(t)
			}
		}
	}
}

// addBase takes the changes of access from a later full backup. It is used if a gap in the log may have hidden some.
func (a *laterAccess) addBase(base *state.Reader) {
	for _, t := range a.restored.APITokens() {
		if hasExpired := t.GetExpiresUs() != 0 &&
			t.GetExpiresUs() <= base.TimeUS(); !hasExpired &&
			base.APITokenByHash(t.GetHash()) == nil {
			a.addToken(t)
		}
	}
	for _, v := range base.Revocations("", "", wire.RevocationsMax) {
		isNew := v.GetIssuedUs() > a.restored.Revocation(v.GetSession(), v.GetIdentity()).GetIssuedUs()
		if isNew && a.revocations[[2]string{v.GetSession(), v.GetIdentity()}] == nil {
			lifeUS := state.TimeLeft(v.GetUntilUs(), a.restored.TimeUS())
			a.addRevoke(
				&wire.Revoke{Session: v.GetSession(), Identity: v.GetIdentity(), IssuedUs: v.GetIssuedUs(), LifeUs: lifeUS, By: v.GetBy()},
			)
		}
	}
	a.addTrust(&wire.SetTrust{Trust: base.Trust()})
	if base.Index() > a.rulesIndex {
		a.Settings.Rules = base.Cluster().GetAccess()
	}
}

// describeChanges fills in a.Changes. Machines that join and leave are no such change.
func (a *laterAccess) describeChanges() {
	add := func(format string, args ...any) { a.Changes = append(a.Changes, fmt.Sprintf(format, args...)) }
	former := a.restored.Trust()
	for _, now := range a.Settings.Trust.GetCredentials() {
		var old *wire.Credential
		if i := slices.IndexFunc(former.GetCredentials(), func(c *wire.Credential) bool { return c.GetId() == now.GetId() }); i >= 0 {
			old = former.GetCredentials()[i]
		}
		switch {
		case now.GetLockedOut() && !old.GetLockedOut():
			add("%q, with the role %s, was locked out", now.GetName(), now.GetRole())
		case len(now.GetPublicKey()) > 0:
		case now.GetRevoked() && !old.GetRevoked():
			add("%q, with the role %s, was revoked", now.GetName(), now.GetRole())
		case old == nil && !now.GetBuiltIn():
			add("%q, with the role %s, was created", now.GetName(), now.GetRole())
		}
	}
	if len(a.Settings.Trust.GetSuccession().GetAuthorities()) > len(former.GetSuccession().GetAuthorities()) {
		add("a lock-out replaced the cluster's keys")
	}
	for _, name := range wire.AccessNames {
		if rule := a.Settings.Rules.Find(name); rule.GetValue() != a.restored.Cluster().GetAccess().Find(name).GetValue() {
			add("the setting %s was last changed to %q", name, rule.Describe())
		}
	}
}
