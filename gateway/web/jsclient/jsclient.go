// Package jsclient serves the JavaScript client, baton-sdk/client, as one ES module. The package is not a stable API.
package jsclient

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"net/http"
	"strings"
	"sync"
)

// module is generated from sdk/typescript by `make jsclient`. It is committed, so that a build needs no Node.js.
//
//go:embed baton.mjs
var module []byte

var compressed = sync.OnceValue(func() []byte {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestCompression) // the level is valid, and a Buffer accepts all writes
	_, _ = z.Write(module)
	_ = z.Close()
	return b.Bytes()
})

// Serve sends the client to pages of all origins: it holds no secret.
func Serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/javascript; charset=utf-8")
	h.Set("Access-Control-Allow-Origin", "*")
	h.Set("Cache-Control", "max-age=60")
	h.Set("Vary", "Accept-Encoding")
	body := module
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		body = compressed()
	}
	_, _ = w.Write(body)
}
