package mutants

func init() { All = append(All, budgets...) }

// budgets adds a little work, which no test of behaviour notices.
var budgets = []Mutant{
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
