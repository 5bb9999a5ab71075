package mutants

func init() { All = append(All, budgets...) }

// budgets adds a little work, which no test of behaviour notices, and breaks the shortcuts that save work.
var budgets = []Mutant{
	{
		Name: "scan-misses-changed-sums", Fault: "a command does not see the sums that its entry has changed", Package: "store/table", Tests: "TestSumsEqualMap",
		Edits: []Edit{{"store/table/index.go", "from.sums != nil && from.sums.hasChanged(s.ID)", "false"}},
	},
	{
		Name: "recent-block-is-stale", Fault: "a row is changed in a block that has been replaced", Package: "store/table", Tests: "TestMemoryEqualsMap",
		Edits: []Edit{{"store/table/memory.go", "\t\tm.tree.Set(b)\n\t\tm.recent = block{}\n", "\t\tm.tree.Set(b)\n"}},
	},
	{
		Name: "recent-block-has-no-end", Fault: "a row of the next block is added to the recent one", Package: "store/table", Tests: "TestMemoryEqualsMap",
		Edits: []Edit{{"store/table/memory.go", "find(entries, key); from < len(entries) {", "find(entries, key); len(entries) > 0 {"}},
	},
	{
		Name: "follower-skips-a-change", Fault: "a replica that builds no results makes other changes (S4)", Package: "store", Tests: "TestGuests",
		Edits: []Edit{{"store/call.go", "\t\tres.Reply = p.Proto()\n", "\t\tres.Reply = p.Proto()\n\t} else {\n\t\tw.PushAck++\n"}},
	},
	{
		Name: "unknown-field-is-decoded", Fault: "a command with an unknown field is applied (S5)", Package: "fsm", Tests: "FuzzUnmarshalEntry",
		Edits: []Edit{{"fsm/fastdecode.go", "unmarshalValid(v, entrySchema.fields[commandsField].child, c)", "proto.Unmarshal(v, c)"}},
	},
	{
		Name: "five-allocations", Fault: "Apply allocates five more objects", Package: "batontest", Tests: "TestWorkBudgets",
		Edits: []Edit{{"store/write.go", `	code := p.checkBudgetAndQuota(tx, s, c, p.grown)
`, `	for range 5 {
		c.Session = strings.Clone(c.Session)
	}
	code := p.checkBudgetAndQuota(tx, s, c, p.grown)
`}},
	},
	{
		Name: "ten-log-bytes", Fault: "the reply to a put has ten more bytes", Package: "batontest", Tests: "TestWorkBudgets",
		Edits: []Edit{{"server/kv.go", `		return nil, tx.Put(string(f[0]), f[1])`, `		return make([]byte, 8), tx.Put(string(f[0]), f[1])`}},
	},
}
