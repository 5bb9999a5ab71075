// Package dashboard serves a web page that shows a cluster, and the JSON that the page polls. A node
// serves it on its HTTP port to holders of a token, and `baton dashboard` serves it on loopback. The package is not a
// stable API.
//
// It is read-only by construction: it reaches the cluster only through [Source].
package dashboard

import (
	"context"
	"embed"
	"io/fs"
	"net/http"

	"github.com/baton-cluster/baton/admin"
)

// Source is the subset of admin.Client that the dashboard may use. Add only methods that change
// nothing, and that return neither values of sessions nor secrets.
type Source interface {
	Status(context.Context) (admin.Status, error)
	Top(context.Context, admin.TopRequest) (admin.Top, error)
	Report(context.Context, admin.ReportRequest) (admin.Report, error)
	Jobs(ctx context.Context, limit int) ([]admin.JobInfo, error)
	Sessions(context.Context, admin.SessionFilter) ([]admin.SessionInfo, error)
	Session(ctx context.Context, id string) (admin.SessionInfo, error)
	Explain(ctx context.Context, id string) (admin.Explanation, error)
	Clients(context.Context, admin.ClientFilter) (admin.ClientList, error)
}

//go:embed page
var files embed.FS

// contentSecurityPolicy allows only the dashboard's own files and requests. Trusted Types make the
// browser refuse to parse any string as HTML, and form-action keeps a token out of URLs.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Handler serves the page at /, and passes the requests below /api/ to api: the result of [API], or
// of [RequireToken]. The page's files hold no data, and its URLs are relative.
func Handler(api http.Handler) http.Handler {
	page, _ := fs.Sub(files, "page") // fails only for an invalid name
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(page))
	mux.Handle("GET /api/", api)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	})
}
