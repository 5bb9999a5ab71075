package wire

import "testing"

// A lock-out must revoke a key of the server-side encryption that a thief has set, and a thief's target too.
func TestSSEKeyIsAPartOfTheTarget(t *testing.T) {
	old := &BackupPolicy{Target: "s3://shop", Makers: &BackupMakers{Target: "ada"}}
	for change, want := range map[BackupChange]string{
		{Maker: "ada"}:                    "ada",
		{Maker: "bob"}:                    UnknownMaker,
		{Maker: "bob", NamesTarget: true}: "bob",
	} {
		next := &BackupPolicy{Target: old.Target, Sse: SSEKMS, SseKey: "alias/shop"}
		next.RecordMakers(old, change)
		if part := next.Parts()[0]; part.Maker != want || part.ID() == old.Parts()[0].ID() {
			t.Errorf("after %+v, the target is %+v", change, part)
		}
	}
}
