package mutants

func init() { All = append(All, settingsRules...) }

// settingsRules takes out the rules by which cells copy the first cell's settings.
var settingsRules = []Mutant{
	{
		Name: "settings-change-anywhere", Fault: "a cell other than the first changes its copy of the settings", Package: "store", Tests: "TestSettingsChangeOnlyInTheFirstCell",
		Edits: []Edit{{"store/command.go", "case cells.ID() != wire.FirstCell && d.firstCell(c):", "case false:"}},
	},
	{
		Name: "settings-stale-record", Fault: "a delayed record brings a revoked API token back", Package: "store", Tests: "TestStaleSettingsGiveNoAccess",
		Edits: []Edit{{"store/cell.go", "\t\told := cells.Copy(r.GetId())\n", "\t\tadoptSettings(tx, r)\n\t\told := cells.Copy(r.GetId())\n"}},
	},
	{
		Name: "settings-stale-range", Fault: "a delayed range lifts a later revocation", Package: "store", Tests: "TestStaleSettingsGiveNoAccess",
		Edits: []Edit{{"store/revocation.go", "case c.GetRevocationsVersion() < tx.Cells().Row().GetRevocationsVersion():", "case false:"}},
	},
	{
		Name: "settings-foreign-time", Fault: "a copied API token expires by the first cell's log time", Package: "store", Tests: "TestCopiedTokenExpiresOnTime",
		Edits: []Edit{{"store/settings.go", "shift := r.GetUnixOffsetUs() - tx.UnixOffsetUS()", "shift := int64(0)"}},
	},
	{
		Name: "settings-slots-before-revocations", Fault: "a cell that lacks revocations gets slots", Package: "store", Tests: "TestRevocationsAreCopiedInRanges",
		Edits: []Edit{{"store/slots.go", ", !cells.HasRevocationsOfRoster():", ":"}},
	},
}
