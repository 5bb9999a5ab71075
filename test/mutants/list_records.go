package mutants

func init() { All = append(All, records...) }

// records takes out the rules of idempotency records and of the push history.
var records = []Mutant{
	{
		Name: "key-ends-with-session", Fault: "a back end's repeat runs again after its session was opened anew", Package: "store", Tests: "TestKeyTakesEffectOnce",
		Edits: []Edit{{"store/state/records.go", "if wire.IsShareOfBackend(share) {", "if false {"}},
	},
	{
		Name: "key-not-recorded", Fault: "a call's idempotency key gets no record", Package: "internal/worker", Tests: "TestRepeatedKeyDoesNotRunAgain", Nemesis: "app-kill,kill,drain",
		Edits: []Edit{{"internal/worker/external.go", "\t\tfrom.Record = x.keyed\n", ""}},
	},
	{
		Name: "key-not-checked-by-log", Fault: "the log applies a Write whose key has a record", Package: "store", Tests: "TestKeyTakesEffectOnce",
		Edits: []Edit{{"store/call.go", "\tcase resolveKey(tx, s, from.GetRecord(), res):\n", ""}},
	},
	{
		Name: "digest-not-compared", Fault: "a key that is used with another input gets the first reply", Package: "store", Tests: "TestKeyTakesEffectOnce",
		Edits: []Edit{{"store/state/records.go", "case v.Digest != k.GetDigest():", "case false:"}},
	},
	{
		Name: "record-forgotten-early", Fault: "a jump of log time shortens the life of idempotency records", Package: "store", Tests: "TestRecordIsKeptForItsLife",
		Edits: []Edit{{"store/state/records.go", "Clock: table.EntryTime", "Clock: table.LogTime"}},
	},
	{
		Name: "one-share-for-all", Fault: "all credentials use one share of a session's records", Package: "store", Tests: "TestFullShareRefusesOnlyItsCredential",
		Edits: []Edit{{"internal/wire/idempotency.go", "binary.BigEndian.Uint64(hash[:]) &^ (", "uint64(hash[0]&0) &^ ("}},
	},
	{
		Name: "repeat-runs-during-lag", Fault: "an owner whose state machine lags runs the handler of a repeated call", Package: "internal/worker", Tests: "TestRepeatedKeyWhileStateMachineLags",
		Edits: []Edit{{"internal/worker/session.go", "\tact.records.base = baseIndex(res)\n", ""}},
	},
	{
		Name: "external-caller-unchecked", Fault: "the owner runs the waiting call of a revoked user", Package: "internal/worker", Tests: "TestExternalCallersAccess",
		Edits: []Edit{{"internal/worker/external.go", "denial = denialError(st, session, g)", "denial = nil"}},
	},
	{
		Name: "history-hole", Fault: "the push history keeps only one push of each Write", Package: "store", Tests: "TestPushHistoryIsBoundedAndHasNoHoles",
		Edits: []Edit{{
			"store/state/pushes.go", "\tpushes.In(&l.rows).PutBlind(tx, &push{l.Last, untilUS - l.shiftUS, payload, recipient}, nil)\n",
			"\tif len(tx.pushed) == 0 {\n\t\tpushes.In(&l.rows).PutBlind(tx, &push{l.Last, untilUS - l.shiftUS, payload, recipient}, nil)\n\t}\n",
		}},
	},
	{
		Name: "listener-skips-lagging-history", Fault: "a listener loses the pushes that the owner's state machine has not applied yet", Package: "internal/worker", Tests: "TestListenerResumesFromHistory",
		Edits: []Edit{{"internal/worker/push_history.go", "\t\tif lags {", "\t\tif lags && false {"}},
	},
}
