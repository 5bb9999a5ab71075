package logins

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
	"github.com/baton-cluster/baton/test/rig"
)

// countingCodec fails to decode while isBroken is set, as gob does after a type was renamed.
type countingCodec struct {
	scs.GobCodec
	decoded  int
	isBroken bool
}

func (c *countingCodec) Decode(data []byte) (time.Time, map[string]any, error) {
	c.decoded++
	if c.isBroken {
		data = nil
	}
	return c.GobCodec.Decode(data)
}

func testSCSDecoding(t *testing.T, client *backend.Client) {
	manager, codec := scs.New(), &countingCodec{}
	manager.Codec = codec
	store, err := scsstore.New(manager, scsstore.Config{Client: client, Site: "decoding", User: userOf})
	rig.Must(t, err)
	site := store.LoadAndSave(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		manager.Put(r.Context(), "user", "ada")
		manager.Put(r.Context(), "visits", manager.GetInt(r.Context(), "visits")+1)
	}))
	first, second := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	site.ServeHTTP(first, httptest.NewRequest(http.MethodGet, "/", nil))
	second.AddCookie(first.Result().Cookies()[0])
	codec.decoded = 0
	site.ServeHTTP(httptest.NewRecorder(), second)
	if codec.decoded != 2 {
		t.Errorf("a change was decoded %d times, want once for the load and once for its user", codec.decoded)
	}
	for _, codec.isBroken = range []bool{false, true} {
		list, err := store.List(rig.Context(t), "ada")
		if len(list) != 1 || (list[0].Err != nil) != codec.isBroken || (list[0].Values["visits"] == 2) == codec.isBroken {
			t.Errorf("the list is %v: %v", list, err)
		}
	}
}
