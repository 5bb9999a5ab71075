package mutants

func init() { All = append(All, database...) }

const databaseModel = "TestDatabaseEqualsMap"

// database holds the mutants of the state on disk: D1 to D4, and D7.
var database = []Mutant{
	{
		Name: "cache-outlives-write-back", Fault: "a cached row hides a newer one that was written back (D1)", Package: "internal/database", Tests: databaseModel,
		Edits: []Edit{{"internal/database/writeback.go", "\t\tdb.cache.reset()\n", ""}},
	},
	{
		Name: "gap-hides-a-row", Fault: "a scan passes a row that was added among deleted ones (D1)", Package: "internal/database", Tests: databaseModel,
		Edits: []Edit{{"internal/database/db.go", "\tdb.gaps.cut(key)\n", ""}},
	},
	{
		Name: "deletion-not-written-back", Fault: "a row that was replaced and then deleted stays in the files (D2)", Package: "internal/database", Tests: databaseModel,
		Edits: []Edit{{"internal/database/layer.go", "\tif at.Exists && at.Value[0] == tagInserted {\n", "\tif at.Exists {\n"}},
	},
	{
		Name: "checkpoint-without-flush", Fault: "a checkpoint lacks the last write-back (D3)", Package: "internal/database", Tests: databaseModel,
		Edits: []Edit{{"internal/database/writeback.go", "\treturn db.flush()\n", "\treturn nil\n"}},
	},
	{
		Name: "received-files-unsynced", Fault: "a received snapshot is durable before its checkpoint is (D3)", Package: "fsm", Tests: "TestStartAfterPowerCut",
		Edits: []Edit{{"internal/database/transfer.go", "errors.Join(r.dir.syncDir(r.dir.path(r.checkpoint.Name)), r.dir.syncDir(r.dir.cfg.Path))", "nil"}},
	},
	{
		Name: "start-on-former-database", Fault: "a start goes on with the database of the former process (D4)", Package: "fsm", Tests: "TestStartAfterPowerCut",
		Edits: []Edit{{
			"internal/database/instance.go", "\tif err = d.copyFiles(from, in.name); err == nil {\n",
			"\tif names, _ := d.fs.List(d.cfg.Path); from != nil {\n\t\tfor _, name := range names {\n\t\t\tif name[0] == 'w' && !d.isHeld(name) {\n" +
				"\t\t\t\tin.name, from = name, nil\n\t\t\t\td.hold(name)\n\t\t\t}\n\t\t}\n\t}\n\tif err = d.copyFiles(from, in.name); err == nil {\n",
		}},
	},
	{
		Name: "damage-is-not-found", Fault: "a damaged block reads as a missing row (D7)", Package: "internal/database", Tests: "TestDamagedBlockNeverReadsAsMissing",
		Edits: []Edit{{"internal/database/db.go", "if errors.Is(err, pebble.ErrNotFound) {", "if errors.Is(err, pebble.ErrNotFound) || pebble.IsCorruptionError(err) {"}},
	},
	{
		Name: "damage-is-empty", Fault: "a damaged large value reads as an empty one (D7)", Package: "internal/database", Tests: "TestDamagedBlockNeverReadsAsMissing",
		Edits: []Edit{{"internal/database/db.go", "\t\terr = closer.Close()", "\t\t_ = closer.Close()"}},
	},
}
