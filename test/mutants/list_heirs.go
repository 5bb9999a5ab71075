package mutants

func init() { All = append(All, heirRules...) }

// heirRules takes out the rules by which sessions and their attachments pass to an heir (F1 to F3).
var heirRules = []Mutant{
	{
		Name: "inherit-takes-any-session", Fault: "a late Inherit takes a session from its valid owner", Package: "store", Tests: "TestInheritSkipsWhatAssignRefuses",
		Edits: []Edit{{"store/inherit.go", "s == nil || checkAssign(tx, s, m.GetEpoch(), heir) != wire.Code_OK", "s == nil"}},
	},
	{
		Name: "inherit-keeps-numbers", Fault: "inherited attachments keep the former owner's numbers, which collide with the heir's", Package: "store", Tests: "TestInheritKeepsClientsAttached",
		Edits: []Edit{{"store/inherit.go", "\t\ts.InheritAttachments()\n", ""}},
	},
	{
		Name: "resume-checks-no-access", Fault: "an inherited attachment serves another user", Package: "store", Tests: "TestResumeInherited",
		Edits: []Edit{{"store/inherit.go", " || checkClient(r, s, c) != wire.Code_OK", ""}},
	},
	{
		Name: "resume-during-a-move", Fault: "a source serves again from a replica that lacks the pivot", Package: "store", Tests: "TestResumeInherited",
		Edits: []Edit{{"store/inherit.go", "s.Migration != 0 || ", ""}},
	},
	{
		Name: "resume-during-a-batch", Fault: "a source serves again from a replica that lacks the pivot of a batch", Package: "store", Tests: "TestResumeInherited",
		Edits: []Edit{{"store/inherit.go", " || r.IsSourceOfBatch(s.Owner)", ""}},
	},
	{
		Name: "resume-from-stale-replica", Fault: "an heir forgets its own writes", Package: "internal/worker", Tests: "TestHeirDoesNotResumeFromAStaleReplica",
		Edits: []Edit{{"internal/worker/heir.go", "if st.Index() >= w.lastResults.of(s.id).Load() {", "if true {"}},
	},
	{
		Name: "resume-without-lease", Fault: "an heir that may be fenced attaches clients", Package: "internal/worker", Tests: "TestHeirWithoutLeaseAsksTheLog",
		Edits: []Edit{{"internal/worker/heir.go", "if !w.hasLease(c.GetOwner().GetIncarnation()) {", "if false {"}},
	},
	{
		Name: "absent-clients-stay", Fault: "a session whose client never returns never expires", Package: "internal/worker", Tests: "TestAbsentClientIsDetachedInTime",
		Edits: []Edit{{"internal/worker/absentees.go", "\t\t\ta.detachAll()\n", ""}},
	},
	{
		Name: "absent-clients-leave-early", Fault: "a session expires before its client can return", Package: "internal/worker", Tests: "TestAbsentClientIsDetachedInTime",
		Edits: []Edit{{"internal/worker/session.go", "\ts.omitAbsentClients()\n", ""}},
	},
	{
		Name: "absent-clients-fill-a-room", Fault: "after a failover, a room refuses new clients for the sake of absent ones", Package: "internal/worker", Tests: "TestAbsentClientsGiveWayToNewOnes",
		Edits: []Edit{{"internal/worker/attach.go", "if att.fresh && !att.listens {", "if false {"}},
	},
	{
		Name: "move-ends-time-to-return", Fault: "a moved session expires before its client can return", Package: "store", Tests: "TestMoveGivesAbsentClientsTimeToReturn",
		Edits: []Edit{{"store/migration.go", "if s.HasInheritedAttachment() {", "if false {"}},
	},
}
