package mutants

func init() { All = append(All, silenceRules...) }

// silenceRules takes out the rules by which a lost machine is replaced quickly, and a live one is not.
var silenceRules = []Mutant{
	{
		Name: "silence-is-proof", Fault: "a silent machine is fenced while its promises run", Package: "internal/leader/director", Tests: "TestSilentMachineIsFencedWhenItsPromisesExpire",
		Edits: []Edit{{"internal/leader/director/detect.go", "	if sus.ended {\n		r.proposeFence(", "	if sus.ended || sus.why == reasonSilent {\n		r.proposeFence("}},
	},
	{
		Name: "suspicion-is-proof", Fault: "an owner that only the leader has lost is fenced while it holds its lease", Nemesis: "estrange", Storm: "closed-port",
		Package: "test/sim", Tests: "TestOwnerThatOnlyTheLeaderLostReadsNothingStale",
		Edits: []Edit{{"internal/leader/director/detect.go", "	if sus.ended {\n		r.proposeFence(", "	if sus.ended || sus.why != \"\" {\n		r.proposeFence("}},
	},
	{
		Name: "silence-is-ignored", Fault: "a lost machine is fenced as late as a stalled process", Package: "internal/leader/director", Tests: "TestSilentMachineIsFencedWhenItsPromisesExpire",
		Edits: []Edit{{"internal/leader/director/detect.go", "return reasonSilent, true", "return reasonSilent, false"}},
	},
	{
		Name: "short-lease-has-no-patience", Fault: "a short lease costs a stalled process its sessions", Package: "internal/leader/director", Tests: "TestStalledProcessOutlivesAShortLease",
		Edits: []Edit{{"internal/raft/lease/poll.go", "StretchForDrift(Patience(k.T));", "StretchForDrift(k.T);"}},
	},
	{
		Name: "probes-fill-the-backlog", Fault: "a stalled process is probed until it is silent", Package: "internal/leader/director", Tests: "TestStalledProcessOutlivesAShortLease",
		Edits: []Edit{{"internal/leader/director/overdue.go", "case o.finding == probe.Silent && !o.probing:", "case !o.probing:"}},
	},
	{
		Name: "slow-prober-finds-silence", Fault: "a process without processor time finds other machines silent", Package: "internal/net/probe", Tests: "TestFindings",
		Edits: []Edit{{"internal/net/probe/probe.go", " && p.dial(ctx, p.Self) == nil", ""}},
	},
	{
		Name: "one-voter-deposes-leader", Fault: "a voter that is cut off from the leader starts an election", Package: "test/sim", Tests: "TestNoFenceOrElectionWithoutALoss",
		Edits: []Edit{{"cluster/group/silence.go", "responses <- err == nil && lost", "responses <- err == nil || lost"}},
	},
	{
		Name: "stalled-leader-is-deposed", Fault: "missing heartbeats start an election although the leader's machine responds", Package: "test/sim", Tests: "TestNoFenceOrElectionWithoutALoss",
		Edits: []Edit{{"cluster/group/silence.go", "if finding == probe.Responds && !w.outlastsStall(ctx, contact) {", "if false {"}},
	},
	{
		Name: "hung-leader-waits-for-raft", Fault: "the election after a hung leader waits for Raft's timeout", Package: "test/sim", Tests: "TestHungLeaderIsReplacedWithinASecond",
		Edits: []Edit{{"cluster/group/silence.go", " && !w.outlastsStall(ctx, contact) {", " {"}},
	},
	{
		Name: "lost-leader-waits-for-raft", Fault: "the election after a lost leader waits for Raft's timeout", Package: "test/sim", Tests: "TestLostMachineIsReplacedQuickly",
		Edits: []Edit{{"cluster/group/silence.go", "if w.majorityFindsLost(ctx, leader) {", "if false {"}},
	},
}
