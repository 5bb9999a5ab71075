// Package pages embeds the web pages that the command line serves for three nodes on this machine.
package pages

import (
	"embed"
	"net/http"
)

//go:embed *.html *.css *.js
var files embed.FS

// Handler serves the files. At / is dev.html, which shows the user's application, or demo.html if there is none.
func Handler(hasApplication bool) http.Handler {
	first := "demo.html"
	if hasApplication {
		first = "dev.html"
	}
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, files, first) })
	return mux
}
