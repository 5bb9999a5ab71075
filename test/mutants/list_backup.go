package mutants

func init() { All = append(All, backupRules...) }

// backupRules takes out the rules by which a backup spares the disk, and a restore is all or nothing.
var backupRules = []Mutant{
	{
		Name: "backup-takes-reserve", Fault: "a backup takes the disk below its reserve", Package: "internal/node/resources", Tests: "TestBackupKeepsTheReserve",
		Edits: []Edit{{"internal/node/resources/reserve.go", "if free < w.reserve+w.reserve/8+uint64(step) {", "if free < uint64(step) {"}},
	},
	{
		Name: "backup-fills-folder", Fault: "a scheduled backup to the node's own disk ignores the reserve", Package: "internal/leader/autobackup", Tests: "TestBackupToAFolderKeepsTheReserve",
		Edits: []Edit{{"internal/leader/autobackup/scheduler.go", "sink = s.cfg.KeepReserve(sink, string(dir))", "_ = dir"}},
	},
	{
		Name: "backup-of-cells-fills-disk", Fault: "the files for an archive of cells ignore the reserve", Package: "internal/operator", Tests: "TestFilesOfCellsKeepTheReserve",
		Edits: []Edit{{"internal/operator/backup_cells.go", "write(cfg.KeepReserve(f, cfg.Data))", "write(f)"}},
	},
	{
		Name: "backup-ends-short", Fault: "a backup that fails halfway looks complete", Package: "internal/operator", Tests: "TestFailedBackupIsNotTakenForComplete",
		Edits: []Edit{{"internal/operator/backup.go", "return abortedResponse{err}", "return err"}},
	},
	{
		Name: "restore-remains-start", Fault: "a node starts on the remains of a killed restore", Package: "server", Tests: "TestKilledRestore",
		Edits: []Edit{{"cluster/unfinished.go", "if !(restoreMark{dir}).exists() {", "if true {"}},
	},
}
