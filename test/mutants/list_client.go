package mutants

func init() { All = append(All, client...) }

// client takes out what keeps a client's requests going across moves.
var client = []Mutant{
	{
		Name: "parked-once", Fault: "what a client sent to the target is lost with the way there", Package: "internal/client", Tests: "TestWhatIsParkedGoesAgain",
		Edits: []Edit{{"internal/client/warm.go", "	if m.state.frozen() {\n		m.calls.resend()\n	}\n}\n\n// handleFrozen", "}\n\n// handleFrozen"}},
	},
	{
		Name: "bounced-thaws", Fault: "queries go to an owner that is frozen still, which passes over them", Package: "internal/client", Tests: "TestBouncedGoesBack",
		Edits: []Edit{{"internal/client/frames.go", "m.dropWarm() // requests wait for Unfrozen: until then the owner ignores queries", "m.dropWarm()\n			m.resumeAfterAbort(now)"}},
	},
	{
		Name: "queries-acknowledge", Fault: "pushes count as acknowledged by a query, of which the owner takes nothing", Package: "internal/client", Tests: "TestQueriesAcknowledgeNoPushes",
		Edits: []Edit{{"internal/client/requests.go", "if !p.readOnly { // only a write commits the push acknowledgement", "if true {"}},
	},
	{
		Name: "pushes-told-once", Fault: "what was said of pushes on a stream that broke is not said again", Package: "internal/client", Tests: "TestQueriesAcknowledgeNoPushes",
		Edits: []Edit{{"internal/client/pushes.go", "	t.acked = 0\n	t.markDelivered(now, t.delivered)\n", ""}},
	},
	{
		Name: "cancel-gives-up", Fault: "a cancel that is refused for space is not sent again, and holds up all later writes", Package: "internal/client", Tests: "TestCancelRefusedForSpaceGoesAgain",
		Edits: []Edit{{"internal/client/responses.go", "if p.refusals >= refusalsMax && !p.cancel {", "if p.refusals >= refusalsMax {"}},
	},
	{
		Name: "two-stand-by", Fault: "a client has two streams at its successor, and displaces itself", Package: "internal/client", Tests: "TestOneStreamStandsBy",
		Edits: []Edit{{"internal/client/standby.go", "	s.drop() // a standby stream dialled in parallel with the attempt\n", ""}},
	},
	{
		Name: "full-is-final", Fault: "a full connection to the target keeps the client from coming over another", Package: "internal/client", Tests: "TestWarmIsTriedAgain",
		Edits: []Edit{{"internal/client/warm.go", "if (code == wire.Code_RETRY || code == wire.Code_CONNECTION_FULL) && m.retryWarm() {", "if code == wire.Code_RETRY && m.retryWarm() {"}},
	},
	{
		Name: "former-detaches", Fault: "the late end of a stream of a former stay detaches the client", Package: "internal/worker", Tests: "TestFormerStreamDetachesNobody",
		Edits: []Edit{ // each of the two conditions prevents the fault
			{"internal/worker/attach.go", "s.act.epoch != att.epoch || ", ""},
			{"internal/worker/attach.go", "|| replaced {", "|| replaced && s.act.epoch == att.epoch {"},
		},
	},
	{
		Name: "own-attach-displaces", Fault: "a client's own attach that falls into a freeze ends its session", Package: "internal/worker", Tests: "TestOwnAttachUnderAFreezeDisplacesNobody",
		Edits: []Edit{{"internal/worker/attach.go", "					q.att.setNumber(att.epoch, att.number)\n					att.setNumber(0, 0)\n", "					_ = q\n"}},
	},
	{
		Name: "attach-behind-the-claim", Fault: "an attachment that the end of a freeze does not know of stays for ever", Package: "internal/worker", Tests: "TestAttachBehindTheClaimIsClosed",
		Edits: []Edit{{"internal/worker/source.go", "	if claim.GetPosition() < f.last {\n", "	if false {\n"}},
	},
	{
		Name: "asked-once", Fault: "a client whose answer led to nothing is never asked again what it has received", Package: "internal/worker", Tests: "TestClientIsAskedAgain",
		Edits: []Edit{{"internal/worker/ack.go", "		q.ackWanted = false // the client has responded;", "		// the client has responded;"}},
	},
	{
		Name: "full-outbox-asks-nobody", Fault: "an acknowledgement of pushes that was lost keeps the outbox full", Package: "internal/worker", Tests: "TestFullOutboxAsks",
		Edits: []Edit{{"internal/worker/client_call.go", " || code == wire.Code_OUTBOX_FULL", ""}},
	},
	{
		Name: "raw-panic", Fault: "what a hook panics with makes the abort of its move uncommittable", Package: "internal/worker/handler", Tests: "TestPanicOfAHookIsCommittable",
		Edits: []Edit{{"internal/worker/handler/guard.go", "name, TruncateText(fmt.Sprint(p)))", "name, fmt.Sprint(p))"}},
	},
	{
		Name: "due-is-given-up", Fault: "a call between nodes that begins after its deadline looks as if its caller had left", Package: "internal/net/peer", Tests: "TestPeerCallThatIsDue",
		Edits: []Edit{{"internal/net/peer/conn.go", "contextError(context.DeadlineExceeded, method, c.addr)", "contextError(ctx.Err(), method, c.addr)"}},
	},
}
