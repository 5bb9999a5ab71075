// Package pages embeds the web pages that the command line serves: demo.html
// for three nodes on this machine, dashboard.html for any cluster.
package pages

import (
	"embed"
	"net/http"
)

//go:embed *.html *.css *.js
var files embed.FS

// Handler serves the files, with the file named page at /.
func Handler(page string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, files, page) })
	return mux
}
