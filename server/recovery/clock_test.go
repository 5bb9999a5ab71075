package recovery

import (
	"bytes"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func TestDoubtfulClockIsRefused(t *testing.T) {
	const day = 24 * time.Hour
	date := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	st := stateAt(&wire.SyncTime{OffsetUs: date.UnixMicro(), Clocks: []*wire.VoterClock{
		{Node: "right", OffsetUs: date.Add(time.Second).UnixMicro()},
		{Node: "slow", OffsetUs: date.Add(-3 * time.Hour).UnixMicro()},
		{Node: "fast", OffsetUs: date.Add(3 * time.Hour).UnixMicro()},
	}})
	for _, c := range []struct {
		survivor string
		gap      time.Duration
		want     wire.Code
	}{
		{"", 400 * day, wire.Code_OK},
		{"", -5 * time.Second, wire.Code_OK},
		{"", -time.Hour, wire.Code_BAD_REQUEST},
		{"right", 20 * time.Hour, wire.Code_OK},
		{"right", -time.Hour, wire.Code_BAD_REQUEST},
		{"right", 20 * day, wire.Code_BAD_REQUEST},
		{"slow", time.Hour, wire.Code_BAD_REQUEST},
		{"fast", 3 * time.Hour, wire.Code_BAD_REQUEST},
	} {
		if err := (NewCluster{}).checkClock(st, c.survivor, date.Add(c.gap)); wire.CodeOf(err) != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
		wantCode(t, NewCluster{TrustClock: true}.checkClock(st, c.survivor, date.Add(c.gap)), wire.Code_OK)
	}
	wantCode(t, NewCluster{}.checkClock(store.New(), "right", date), wire.Code_OK)
}

func TestRestoreAndRecoverCheckTheClock(t *testing.T) {
	file := backupOf(t, stateAt(&wire.SyncTime{OffsetUs: time.Now().AddDate(1, 0, 0).UnixMicro()}))
	c := newCluster(t)
	_, err := Restore(t.Context(), c, bytes.NewReader(file))
	wantCode(t, err, wire.Code_BAD_REQUEST)
	c.TrustClock = true
	_, err = Restore(t.Context(), c, bytes.NewReader(file))
	wantCode(t, err, wire.Code_OK)

	c.TrustClock = false
	_, err = Recover(c, false)
	wantCode(t, err, wire.Code_BAD_REQUEST)
	c.TrustClock = true
	_, err = Recover(c, false)
	wantCode(t, err, wire.Code_OK)
}
