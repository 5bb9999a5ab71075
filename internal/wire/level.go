package wire

import "google.golang.org/protobuf/reflect/protoreflect"

// A feature level is a version of the formats of log and snapshots. A build reads all levels up to
// FeatureLevel, and writes only the cluster's level, which an operator raises after an upgrade. Until
// then the previous build can return.

// FeatureLevel is the highest feature level that this build can read.
const FeatureLevel = CellsLevel

// CellsLevel is the feature level that added cells.
const CellsLevel = 2

// fieldLevels holds the level of each field that was added to log.proto after release 0.1. A node
// refuses to propose a command that has a field above the cluster's level.
var fieldLevels = map[protoreflect.FullName]uint32{
	"baton.wire.v1.Command.add_cell":                CellsLevel,
	"baton.wire.v1.Command.set_cell_state":          CellsLevel,
	"baton.wire.v1.Command.pause_handoffs":          CellsLevel,
	"baton.wire.v1.Command.retire_cell":             CellsLevel,
	"baton.wire.v1.Command.remove_cell":             CellsLevel,
	"baton.wire.v1.Command.copy_roster":             CellsLevel,
	"baton.wire.v1.Command.expect_slots":            CellsLevel,
	"baton.wire.v1.Command.offer_slots":             CellsLevel,
	"baton.wire.v1.Command.import_sessions":         CellsLevel,
	"baton.wire.v1.Command.cede_slots":              CellsLevel,
	"baton.wire.v1.Command.own_slots":               CellsLevel,
	"baton.wire.v1.Command.forget_slots":            CellsLevel,
	"baton.wire.v1.Command.dispatch_messages":       CellsLevel,
	"baton.wire.v1.Command.deliver_messages":        CellsLevel,
	"baton.wire.v1.Command.settle_messages":         CellsLevel,
	"baton.wire.v1.Command.fence_cell":              CellsLevel,
	"baton.wire.v1.Command.reconcile_cell":          CellsLevel,
	"baton.wire.v1.Command.purge_sessions":          CellsLevel,
	"baton.wire.v1.InitCluster.cell":                CellsLevel,
	"baton.wire.v1.IdempotencyRecord.session_hash":  CellsLevel,
	"baton.wire.v1.SnapshotRecord.cell":             CellsLevel,
	"baton.wire.v1.SnapshotRecord.roster_record":    CellsLevel,
	"baton.wire.v1.SnapshotRecord.link":             CellsLevel,
	"baton.wire.v1.SnapshotRecord.exported":         CellsLevel,
	"baton.wire.v1.SnapshotRecord.imported":         CellsLevel,
	"baton.wire.v1.SnapshotRecord.outgoing_message": CellsLevel,
}

// CheckLevel returns UPGRADE_NOT_FINAL if a command has a field that a cluster of the given level must
// not write.
func CheckLevel(c *Command, level uint32) error { return checkFieldLevels(c.ProtoReflect(), level) }

func checkFieldLevels(m protoreflect.Message, level uint32) (err error) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch needed := fieldLevels[f.FullName()]; {
		case needed > level:
			err = Errorf(Code_UPGRADE_NOT_FINAL, "%s needs feature level %d, and the cluster has %d: run `baton upgrade finalize`", f.Name(), needed, level)
		case f.Message() == nil:
		case f.IsList():
			for i := 0; i < v.List().Len() && err == nil; i++ {
				err = checkFieldLevels(v.List().Get(i).Message(), level)
			}
		default:
			err = checkFieldLevels(v.Message(), level)
		}
		return err == nil
	})
	return err
}
