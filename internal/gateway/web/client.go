package web

import (
	"bytes"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/klauspost/compress/gzip"

	"github.com/baton-cluster/baton/js"
)

// clientFile is a file of the JavaScript client, ready to be served.
type clientFile struct {
	contentType   string
	plain, zipped []byte
}

// commentsAndIndent matches comments, indentation and empty lines.
var commentsAndIndent = regexp.MustCompile(`(?m)^\s*(//.*\n\s*)*| */\*.*?\*/`)

// spacedOperator matches an operator between spaces. No string literal of the
// client may contain such a sequence.
var spacedOperator = regexp.MustCompile(` ([-+*/%<>=!?:&|]+) `)

// privateName matches the name of a private class member.
var privateName = regexp.MustCompile(`#[a-zA-Z]+`)

// minify shortens a JavaScript module for serving.
func minify(module []byte) []byte {
	names := map[string]string{}
	return privateName.ReplaceAllFunc(spacedOperator.ReplaceAll(commentsAndIndent.ReplaceAll(module, nil), []byte("$1")), func(name []byte) []byte {
		short, ok := names[string(name)]
		if !ok {
			short = "#_" + strconv.FormatInt(int64(len(names)), 36)
			names[string(name)] = short
		}
		return []byte(short)
	})
}

func loadJSClient(name string) (f clientFile, err error) {
	if f.plain, err = js.Files.ReadFile(name); err != nil {
		return f, err
	}
	f.contentType = "text/plain; charset=utf-8"
	if strings.HasSuffix(name, ".js") {
		f.contentType = "text/javascript; charset=utf-8"
		f.plain = minify(f.plain)
	}
	var out bytes.Buffer
	z, err := gzip.NewWriterLevel(&out, gzip.BestCompression)
	if err != nil {
		return f, err
	}
	if _, err = z.Write(f.plain); err == nil {
		err = z.Close()
	}
	f.zipped = out.Bytes()
	return f, err
}

// ServeHTTP serves the file to pages of all origins: it holds no secret.
func (f clientFile) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.contentType)
	h.Set("Access-Control-Allow-Origin", "*")
	h.Set("Cache-Control", "max-age=60")
	h.Set("Vary", "Accept-Encoding")
	body := f.plain
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		body = f.zipped
	}
	_, _ = w.Write(body)
}
