package server_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func TestOperatorsAndBackEndsSeeCollections(t *testing.T) {
	t.Parallel()
	notes, byText := handlers.List[[]byte]("notes"), handlers.Map[int64]("numbers")
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web, cfg.Mux = &server.Web{}, handlers.NewMux()
		cfg.Mux.Handle("note", func(tx *handlers.Tx, text []byte) ([]byte, error) {
			n, err := notes.Append(tx, text)
			return nil, errors.Join(err, byText.Set(tx, string(text), n))
		})
	}})

	ctx, operator := rig.Context(t), c.Admin()
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	for _, text := range []string{"b1", "a1", "a2"} {
		_, err := s.Call(ctx, "note", []byte(text))
		rig.Must(t, err)
	}

	t.Run("sizes", func(t *testing.T) {
		info, err := operator.Session(ctx, "s")
		rig.Must(t, err)
		want := []admin.CollectionInfo{
			{Name: "notes", Kind: admin.KindList, Items: 3, Last: 3, Bytes: 204},
			{Name: "numbers", Kind: admin.KindMap, Items: 3, Bytes: 201},
		}
		if !slices.Equal(info.Contents.Collections, want) {
			t.Errorf("the collections are %+v", info.Contents.Collections)
		}
		for permission, want := range map[string]string{
			"internal": `[{"name":"notes","kind":"list","items":3,"last":3,"bytes":204},{"name":"numbers","kind":"map","items":3,"bytes":201}]`,
			"close":    "permission_denied",
		} {
			token, _, err := operator.CreateAPIToken(
				ctx,
				admin.APITokenRequest{Name: permission, Role: admin.RoleBackend, Permission: permission},
			)
			rig.Must(t, err)
			for path, want := range map[string]string{"collections": want, "queries/baton.read": "bad_request"} {
				if got := getAs(t, token, "http://"+c.User[0]+"/v1/sessions/s/"+path); !strings.Contains(got, want) {
					t.Errorf("%s with the permission %s: %s", path, permission, got)
				}
			}
		}
	})
	t.Run("pages", func(t *testing.T) {
		for _, c := range []struct {
			req  admin.ItemsRequest
			want string
		}{
			{admin.ItemsRequest{Collection: "notes", Limit: 2}, "1=b1 2=a1 true"},
			{admin.ItemsRequest{Collection: "notes", After: "2"}, "3=a2 false"},
			{admin.ItemsRequest{Collection: "notes", Before: "3", Reverse: true}, "2=a1 1=b1 false"},
			{admin.ItemsRequest{Collection: "numbers", Prefix: "a"}, "a1=2 a2=3 false"},
			{admin.ItemsRequest{Collection: "notes", After: "a"}, "bad_request"},
			{admin.ItemsRequest{Collection: "nothing"}, "key_not_found"},
		} {
			c.req.ID = "s"
			page, err := operator.ReadItems(ctx, c.req)
			got := ""
			for _, item := range page.Items {
				got += fmt.Sprintf("%s=%s ", item.Key, item.Value)
			}
			got += fmt.Sprint(page.More)
			if err != nil {
				got = baton.CodeOf(err).String()
			}
			if got != c.want {
				t.Errorf("%+v returned %s, want %s", c.req, got, c.want)
			}
		}
		if e, err := operator.Explain(ctx, "s"); err != nil || len(e.Acts) == 0 {
			t.Errorf("the reads are not recorded: %+v, %v", e, err)
		}
	})
	t.Run("limit", func(t *testing.T) {
		limits, err := operator.SetLimits(ctx, admin.LimitsChange{SessionItems: 500})
		rig.Must(t, err)
		if _, err := s.Call(ctx, "note", []byte("c1")); baton.CodeOf(err) != baton.CodeCollectionsFull || limits.SessionItems != 500 {
			t.Errorf("a call beyond the limit %d: %v", limits.SessionItems, err)
		}
	})
}

// getAs returns the body of the response to a GET with a bearer token.
func getAs(t *testing.T, token, url string) string {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	rig.Must(t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	rig.Must(t, err)
	return string(body)
}
