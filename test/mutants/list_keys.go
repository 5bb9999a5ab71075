package mutants

func init() { All = append(All, keys...) }

// keys takes out the rules that make Redis keys linearizable, and their writes take effect once.
var keys = []Mutant{
	{
		Name: "key-lease-for-ever", Fault: "a leader reads keys from memory after its lease has ended", Package: "cluster/group", Tests: "TestReadLeaseEnds", Nemesis: "stuck-leader",
		Edits: []Edit{{"cluster/group/read.go", "if left <= 0 {", "if r.lease.until.Load() == 0 {"}},
	},
	{
		Name: "key-lease-alone", Fault: "a leader renews its key lease without a majority", Package: "cluster/group", Tests: "TestReadLeaseEnds",
		Edits: []Edit{{"cluster/group/read.go", `g.ConfirmTermWithQuorum(r.ctx, r.term, "", 0) {`, "true {"}},
	},
	{
		Name: "key-read-at-follower", Fault: "a node reads keys from its own state, which may be behind", Storm: "cut-pair,slow", Nemesis: "slow,isolate",
		Edits: []Edit{{"cluster/keyread/keys.go", "if r == nil || !s.group.CheckAndRenewLease(r) {\n", "if r == nil || !s.group.CheckAndRenewLease(r) {\n\t\ts.cfg.View(func(st *store.Reader) { fn(st, 0) })\n"}},
	},
	{
		Name: "key-write-twice", Fault: "a repeated write of keys is applied again", Package: "store/keyspace", Tests: "TestARepeatedWriteTakesEffectOnce",
		Storm: "cut-outbound,cut-pair-one-way,crash,slow", Nemesis: "sever,move-leader,one-way-out",
		Edits: []Edit{{"store/keyspace/writer.go", "if a, ok := w.answers[c.GetSeq()]; ok {", "if a, ok := w.answers[c.GetSeq()]; ok && false {"}},
	},
	{
		Name: "key-write-late", Fault: "a delayed write of keys is applied again after its answer was acknowledged", Package: "store/keyspace", Tests: "TestARepeatedWriteTakesEffectOnce",
		Edits: []Edit{{"store/keyspace/writer.go", "case c.GetSeq() < w.ack:", "case false:"}},
	},
}
