package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/worker/app"
)

func TestNodesAnnounceTheirProxy(t *testing.T) {
	entry := &wire.Entry{
		Commands: []*wire.Command{
			{
				Kind: &wire.Command_InitCluster{
					InitCluster: &wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: wire.FeatureLevel},
				},
			},
		},
	}
	for name, url := range map[string]string{"n1": "https://example.com/n1", "n2": ""} {
		n := &Node{cfg: Config{Web: &Web{AdvertiseURL: url}}, userAddr: name + ":7400", mgmtAddr: name + ":7401"}
		entry.Commands = append(entry.Commands, &wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
			Id: name, Name: name, Nonce: []byte(name), Endpoint: n.endpoint(),
		}}})
	}
	st := store.New()
	st.Apply(1, entry)
	want := []app.Node{{Name: "n1", URL: "https://example.com/n1"}, {Name: "n2", URL: "http://n2:7400"}}
	if got := listWebPorts(st.Reader, "http://"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, url := range []string{"example.com", "wss://example.com", "https://", "https://a/?b", "https://ada@a", "https://" + strings.Repeat("a", 250)} {
		if isWebURL(url) {
			t.Errorf("%q is accepted", url)
		}
	}
}
