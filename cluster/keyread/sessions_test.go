package keyread

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
)

// U3: a new kind of command invalidates all answers, until somebody has shown that it changes no sleeping session.
func TestCommandsWithoutASessionCountForAll(t *testing.T) {
	harmless := []protoreflect.Name{
		"Tick", "KeyWrite", "ReadMarker", "ReportDisk", "ReportLag", "NoteArchive", "SweepErasure", "DispatchMessages", "SettleMessages",
		"Sleep", "Ack", "CheckImport", "ResetSite",
	}
	// These count for each session that they list.
	withLists := []protoreflect.Name{"Write", "DeliverMessages", "SaveLogin", "EndUserLogins", "EndSiteLogins", "ConfirmLogins"}
	p := &sessionProposals{}
	kinds := (&wire.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		cmd, kind := &wire.Command{}, kinds.Get(i).Message().Name()
		cmd.ProtoReflect().Mutable(kinds.Get(i))
		isExempt := slices.Contains(harmless, kind) || slices.Contains(withLists, kind)
		if countsForAll := slices.Contains(p.appendCounts(nil, cmd), &p.ofAll); countsForAll == isExempt {
			t.Errorf("%s counts for all sessions: %v", kind, countsForAll)
		}
	}
}
