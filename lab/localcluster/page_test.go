package localcluster

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestPage: it shows nodes that do not run, takes orders from its own buttons only, and
// has none while a demo drives the nodes.
func TestPage(t *testing.T) {
	f := &Cluster{PKI: t.TempDir(), unreachable: map[string]bool{}, Nodes: []*Node{{Name: "n1", User: "127.0.0.1:1", Mgmt: "127.0.0.1:2"}}}
	for _, given := range []*Controls{{}, nil} {
		controls := given != nil
		srv := httptest.NewServer((&Page{cluster: f, controls: given}).handler(""))
		defer srv.Close()
		get := func(path string) string {
			r, err := http.Get(srv.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
			b, err := io.ReadAll(r.Body)
			if err != nil || r.StatusCode != http.StatusOK {
				t.Errorf("%s: %s, %v", path, r.Status, err)
			}
			return string(b)
		}
		if !strings.Contains(get("/"), "demo.js") || get("/demo.js") == "" || get("/page.css") == "" || get("/baton.js") == "" {
			t.Error("the page is not whole")
		}
		var c pageCluster
		if err := json.Unmarshal([]byte(get("/cluster")), &c); err != nil {
			t.Fatal(err)
		}
		if len(c.Nodes) != 1 || (c.Nodes[0].State == "down") != controls || c.Error == "" || c.Controls != controls {
			t.Errorf("the page shows %+v", c)
		}
		for _, site := range []string{"same-origin", "cross-site"} {
			r, err := http.NewRequest(http.MethodPost, srv.URL+"/nodes/n1/dance", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Sec-Fetch-Site", site)
			got, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = got.Body.Close()
			want := http.StatusConflict // there is no such act
			switch {
			case site == "cross-site":
				want = http.StatusForbidden
			case !controls:
				want = http.StatusMethodNotAllowed
			}
			if got.StatusCode != want {
				t.Errorf("controls %v, %s: %s", controls, site, got.Status)
			}
		}
	}
}

func TestPageRefusesForeignHosts(t *testing.T) {
	w := httptest.NewRecorder()
	(&Page{cluster: &Cluster{}}).handler("127.0.0.1:7402").
		ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://rebound.example:7402/", nil))
	if w.Code != http.StatusForbidden {
		t.Errorf("status %d", w.Code)
	}
}

func TestPageRefusesOtherSites(t *testing.T) {
	page := (&Page{cluster: &Cluster{}, controls: &Controls{HasApplication: true, Errors: &ErrorLog{}}}).handler("")
	for _, route := range []string{"GET /session?id=s", "GET /errors", "GET /cluster", "GET /dashboard/api/status", "POST /app/kill", "POST /app/deploy", "GET /"} {
		for _, site := range []string{"cross-site", "same-site"} { // another port of this machine is the same site
			method, path, _ := strings.Cut(route, " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://127.0.0.1:7402"+path, nil)
			r.Header.Set("Sec-Fetch-Site", site)
			page.ServeHTTP(w, r)
			if path == "/" &&
				(!strings.Contains(w.Body.String(), "dev.js") || w.Header().Get("Content-Security-Policy") != "frame-ancestors 'none'") {
				t.Errorf("a link to the page gives %v %s", w.Header(), w.Body)
			} else if path != "/" &&
				w.Code != http.StatusForbidden {
				t.Errorf("%s, %s: status %d", route, site, w.Code)
			}
		}
	}
}

func TestApplicationError(t *testing.T) {
	for line, want := range map[string]string{
		`time=1 level=ERROR msg="a \"hook\" failed" node=n1 hook=join session=chat:1`: `a "hook" failed: hook=join session=chat:1`,
		`time=1 level=WARN msg="an app was refused" err=why`:                          "an app was refused: err=why",
		`time=1 level=WARN msg="a node is suspect" node=n2`:                           "",
		`time=1 level=INFO msg="a session has moved" session=chat:1`:                  "",
	} {
		if got := applicationError(line + "\n"); got != want {
			t.Errorf("%s gives %q", line, got)
		}
	}
}

func TestWarningAboutATypeIsShownOnce(t *testing.T) {
	var l ErrorLog
	for _, c := range []struct {
		text     string
		repeated bool
	}{
		{"large: session_type=cart session=cart:1", false},
		{"large: session_type=cart session=cart:2", true},
		{"large: session_type=room session=room:1", false},
		{"failed: session=cart:1", false},
		{"failed: session=cart:1", false},
	} {
		if got := l.isRepeated(c.text); got != c.repeated {
			t.Errorf("%q counts as repeated: %t", c.text, got)
		}
	}
}
