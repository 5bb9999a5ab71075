package s3

import (
	"bytes"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/iotest"
)

// uploadLog stands in for a store, and records the checksums that it receives and how the upload ended.
type uploadLog struct{ events []string }

func (l *uploadLog) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("ETag", `"0"`)
	switch {
	case r.URL.Query().Has("uploads"):
		_, _ = io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case r.Method == http.MethodPut:
		l.events = append(l.events, r.URL.Query().Get("partNumber")+" "+r.Header.Get("Content-Md5"))
	case r.Method == http.MethodDelete:
		l.events = append(l.events, "aborted")
		w.WriteHeader(http.StatusNoContent)
	default:
		l.events = append(l.events, "completed")
		_, _ = io.WriteString(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
	}
}

func TestPutStreams(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	t.Setenv("AWS_REGION", "us-east-1")
	data := make([]byte, firstPartBytes+5)
	_, _ = rand.Read(data)
	sum := func(b []byte) string {
		sum := md5.Sum(b)
		return base64.StdEncoding.EncodeToString(sum[:])
	}
	first := "1 " + sum(data[:firstPartBytes])
	for _, c := range []struct {
		size int
		end  error
		want []string
	}{
		{5, io.EOF, []string{" " + sum(data[:5])}},
		{5, io.ErrUnexpectedEOF, nil},
		{firstPartBytes, io.EOF, []string{first, "completed"}},
		{len(data), io.EOF, []string{first, "2 " + sum(data[firstPartBytes:]), "completed"}},
		{len(data), io.ErrUnexpectedEOF, []string{first, "aborted"}},
	} {
		var log uploadLog
		store := httptest.NewServer(&log)
		bucket, err := New("s3://backups", store.URL)
		if err != nil {
			t.Fatal(err)
		}
		err = bucket.Put(t.Context(), "a", io.MultiReader(bytes.NewReader(data[:c.size]), iotest.ErrReader(c.end)))
		store.Close()
		if (err == nil) != (c.end == io.EOF) || !slices.Equal(log.events, c.want) {
			t.Errorf("%d bytes and %v: %v, %q", c.size, c.end, err, log.events)
		}
	}
}
