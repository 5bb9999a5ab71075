package httpapi

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/store/state"
)

// anySave accepts every save.
type anySave struct{ Logins }

func (anySave) PrepareSave(loginop.Sender, *loginop.Save) (loginop.Op, error) {
	return loginop.Op{}, nil
}

func TestGroupsOfSavesAreBoundedAndEquallyPatient(t *testing.T) {
	views := &Views{local: Replica{View: func(func(*state.Reader)) {}}}
	c := shortcut{socket: &socket{api: New(Config{Logins: anySave{}, Views: views})}}
	for _, timeoutMS := range append([]uint16{1000, 10_000, 1050}, slices.Repeat([]uint16{9990}, togetherSavesMax)...) {
		q, _ := parseRecord(record.Record{Number: timeoutMS, Head: []byte("POST /v1/logins/shop/save"), Body: []byte("{}")})
		c.takeSave(q)
	}
	var sizes []int
	for _, g := range c.saves {
		sizes = append(sizes, len(g.requests))
	}
	if want := []int{2, togetherSavesMax, 1}; !slices.Equal(sizes, want) {
		t.Errorf("the groups have the sizes %v, want %v", sizes, want)
	}
}
