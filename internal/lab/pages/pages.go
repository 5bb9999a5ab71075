// Package pages embeds the web page that the command line serves for three nodes on this machine.
package pages

import (
	"embed"
	"net/http"
)

//go:embed *.html *.css *.js
var files embed.FS

// Handler serves the files, with demo.html at /.
func Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, files, "demo.html") })
	return mux
}
