package s3

import (
	"bytes"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
)

// fakeStore is a store in memory that is reached without a network, so that tests can run in virtual time.
// test/backup uses real stores.
type fakeStore struct {
	objects map[string][]byte
	parts   map[int][]byte // of the one upload, or nil
	// fault, if set, handles each request in place of serve.
	fault    func(*http.Request) (*http.Response, error)
	requests []string
}

func newFakeBucket(t *testing.T) (*Bucket, *fakeStore) {
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	t.Setenv("AWS_REGION", "us-east-1")
	b, err := New("s3://backups", "https://store.example")
	if err != nil {
		t.Fatal(err)
	}
	s := &fakeStore{objects: map[string][]byte{}}
	b.transport = s
	return b, s
}

func (s *fakeStore) RoundTrip(r *http.Request) (*http.Response, error) {
	s.requests = append(s.requests, r.Method+r.URL.Query().Get("partNumber"))
	if s.fault != nil {
		return s.fault(r)
	}
	return s.serve(r), nil
}

// serve lists one object on each page.
func (s *fakeStore) serve(r *http.Request) *http.Response {
	w, query, key := httptest.NewRecorder(), r.URL.Query(), strings.TrimPrefix(r.URL.Path, "/backups/")
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	switch part, _ := strconv.Atoi(query.Get("partNumber")); {
	case query.Has("uploads"):
		s.parts = map[int][]byte{}
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case query.Has("uploadId") && s.parts == nil:
		return refuse(http.StatusNotFound, "NoSuchUpload", "")
	case part > 0:
		s.parts[part] = body
	case r.Method == http.MethodPost:
		s.objects[key] = slices.Concat(s.parts[1], s.parts[2])
		s.parts = nil
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
	case r.Method == http.MethodPut:
		s.objects[key] = body
	case key == "":
		fmt.Fprint(w, "<ListBucketResult>")
		for _, key := range slices.Sorted(maps.Keys(s.objects)) {
			if strings.HasPrefix(key, query.Get("prefix")) && key > query.Get("continuation-token") {
				fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size>", key, len(s.objects[key]))
				fmt.Fprintf(w, "<ETag>%x</ETag></Contents>", md5.Sum(s.objects[key]))
				fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", key)
				break
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case s.objects[key] == nil:
		return refuse(http.StatusNotFound, "NoSuchKey", "")
	default:
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(s.objects[key])))
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(s.objects[key]))
	}
	return w.Result()
}

func refuse(status int, code, region string) *http.Response {
	w := httptest.NewRecorder()
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message><Region>%s</Region></Error>", code, region)
	return w.Result()
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(p []byte) (int, error) { return f(p) }

// cutAfter replaces all but the first bytes of a response by the reader rest.
func cutAfter(resp *http.Response, bytes int64, rest io.Reader) *http.Response {
	resp.Body = io.NopCloser(io.MultiReader(io.LimitReader(resp.Body, bytes), rest))
	return resp
}

func hang(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func readAll(t *testing.T, b backup.Target, name string) ([]byte, error) {
	content, _, err := b.Open(t.Context(), name)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return io.ReadAll(content)
}

func TestDownloadResumes(t *testing.T) {
	for _, fault := range []string{"break", "stall", "early end"} {
		synctest.Test(t, func(t *testing.T) {
			b, s := newFakeBucket(t)
			s.objects["a"] = []byte(strings.Repeat(rand.Text(), 10))
			s.fault = func(r *http.Request) (*http.Response, error) {
				return cutAfter(s.serve(r), 10, readFunc(func([]byte) (int, error) {
					switch fault {
					case "break":
						return 0, syscall.ECONNRESET
					case "stall":
						_, err := hang(r)
						return 0, err
					}
					return 0, io.EOF
				})), nil
			}
			if got, err := readAll(t, b, "a"); err != nil || !bytes.Equal(got, s.objects["a"]) {
				t.Errorf("%s: read %q, %v", fault, got, err)
			}
		})
	}
}

func TestDownloadMixesNoVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newFakeBucket(t)
		s.objects["a"] = []byte("first")
		s.fault = func(r *http.Request) (*http.Response, error) {
			resp := cutAfter(s.serve(r), 2, iotest.ErrReader(syscall.ECONNRESET))
			s.objects["a"] = []byte("other")
			return resp, nil
		}
		if got, err := readAll(t, b, "a"); !errors.Is(err, transfer.ErrChanged) {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestSlowTransfersEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newFakeBucket(t)
		slow := func(r io.Reader) io.ReadCloser {
			return io.NopCloser(readFunc(func(p []byte) (int, error) {
				time.Sleep(5 * time.Second)
				return r.Read(p[:1])
			}))
		}
		s.fault = func(r *http.Request) (*http.Response, error) {
			if r.Body != nil {
				r.Body = slow(r.Body)
			}
			resp := s.serve(r)
			resp.Body = slow(resp.Body)
			return resp, r.Context().Err()
		}
		want := strings.Repeat("x", 100)
		putErr := b.Put(t.Context(), "a", strings.NewReader(want))
		if got, err := readAll(t, b, "a"); putErr != nil || err != nil || string(got) != want || len(s.requests) != 2 {
			t.Errorf("put: %v; read %q, %v; requests %v", putErr, got, err, s.requests)
		}
	})
}

func TestSilentStoreFailsEachRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newFakeBucket(t)
		s.fault = hang
		_, openErr := readAll(t, b, "a")
		_, listErr := b.List(t.Context(), "a")
		putErr := b.Put(t.Context(), "a", strings.NewReader("x"))
		for _, err := range []error{openErr, listErr, putErr, b.Remove(t.Context(), "a"), b.RemovePartial(t.Context(), nil)} {
			if !errors.Is(err, transfer.ErrStalled) {
				t.Error(err)
			}
		}
	})
}

func TestRefusalsAreNotRetried(t *testing.T) {
	for code, want := range map[string]error{"NoSuchKey": fs.ErrNotExist, "AccessDenied": fs.ErrPermission, "NoSuchBucket": nil} {
		b, s := newFakeBucket(t)
		s.fault = func(*http.Request) (*http.Response, error) { return refuse(http.StatusNotFound, code, ""), nil }
		_, err := readAll(t, b, "a")
		for _, meaning := range []error{fs.ErrNotExist, fs.ErrPermission} {
			if err == nil || errors.Is(err, meaning) != (meaning == want) || len(s.requests) != 1 {
				t.Errorf("%s: %v, after %v", code, err, s.requests)
			}
		}
	}
}

// Every other response is lost after the store has done its work.
func TestLostResponsesRepeatLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := newFakeBucket(t)
		s.fault = func(r *http.Request) (*http.Response, error) {
			resp := s.serve(r)
			if len(s.requests)%2 == 1 && (r.Method != http.MethodGet || r.URL.Query().Get("prefix") == "baton-") {
				return nil, syscall.ECONNRESET
			}
			return resp, nil
		}
		for _, c := range []struct {
			size int
			want string
		}{
			{5, "PUT GET"},
			{firstPartBytes + 5, "POST POST PUT1 PUT1 PUT2 PUT2 POST POST GET"},
		} {
			name, content := fmt.Sprint("baton-", c.size), bytes.Repeat([]byte("x"), c.size)
			s.requests = nil
			err := b.Put(t.Context(), name, bytes.NewReader(content))
			if got := strings.Join(s.requests, " "); err != nil || got != c.want || !bytes.Equal(s.objects[name], content) {
				t.Errorf("%d bytes: %v, after %s", c.size, err, got)
			}
		}
		s.requests = nil
		if files, err := b.List(t.Context(), "baton-"); err != nil || len(files) != 2 || len(s.requests) != 6 {
			t.Errorf("listed %v, %v, after %v", files, err, s.requests)
		}
	})
}

func TestRegionAndEncryption(t *testing.T) {
	b, s := newFakeBucket(t)
	var header http.Header
	s.fault = func(r *http.Request) (*http.Response, error) {
		header = r.Header
		if !strings.Contains(header.Get("Authorization"), "/eu-west-1/") {
			return refuse(http.StatusBadRequest, "AuthorizationHeaderMalformed", "eu-west-1"), nil
		}
		return s.serve(r), nil
	}
	put := func(options backup.BucketOptions) error {
		s.requests = nil
		return b.WithOptions(options).Put(t.Context(), "a", strings.NewReader("x"))
	}
	if err := put(backup.BucketOptions{}); err != nil {
		t.Errorf("without a region: %v", err)
	}
	if err := put(backup.BucketOptions{Region: "eu-north-1"}); err == nil || !strings.Contains(err.Error(), "region=eu-west-1") {
		t.Errorf("with a wrong region: %v", err)
	}
	err := put(backup.BucketOptions{Region: "eu-west-1", SSE: "aws:kms", SSEKey: "alias/shop"})
	const sse = "X-Amz-Server-Side-Encryption"
	if err != nil || len(s.requests) != 1 || header.Get(sse) != "aws:kms" || header.Get(sse+"-Aws-Kms-Key-Id") != "alias/shop" {
		t.Errorf("%v, after %v with %v", err, s.requests, header)
	}
}

func TestNoRequestIsUnsigned(t *testing.T) {
	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	defer role.Close()
	malformed := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(malformed, []byte("[default]\nhunter2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{malformed, malformed + ".missing"} {
		b, s := newFakeBucket(t)
		t.Setenv("AWS_SECRET_ACCESS_KEY", "")
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
		t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
		_, err := readAll(t, b, "a")
		text := fmt.Sprint(err)
		if len(s.requests) > 0 || errors.Is(err, fs.ErrNotExist) || !strings.Contains(text, "418") || strings.Contains(text, "hunter2") {
			t.Errorf("%v, after %v", err, s.requests)
		}
	}
}
