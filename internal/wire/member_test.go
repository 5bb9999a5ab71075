package wire

import "testing"

func TestNoUserReceivesWhatIsForAnother(t *testing.T) {
	secret := make([]byte, IDBytes)
	anonymous := Tab{ID: TabID("", secret)}
	tabs := []Tab{anonymous}
	for _, identity := range []string{"ada", "~ada", "~~ada", anonymous.ID, anonymous.ID[1:], TabID("ada", secret)} {
		tabs = append(tabs, Tab{TabID(identity, secret), identity})
	}
	for _, to := range tabs {
		for _, reader := range append(tabs, Tab{}) {
			if want := reader == to; reader.Receives(to.ID) != want || reader.Receives(to.MemberID()) != want || !reader.Receives("") {
				t.Errorf("%+v reads what is for %+v: want %v", reader, to, want)
			}
		}
	}
}
