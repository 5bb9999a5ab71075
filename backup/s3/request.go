package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"

	"github.com/baton-cluster/baton/backup/transfer"
)

// idleConnsMax is the number of connections that are kept for reuse. A restore has as many requests under way.
const idleConnsMax = 128

func newTransport(isSecure bool) (*http.Transport, error) {
	t, err := minio.DefaultTransport(isSecure)
	if err != nil {
		return nil, err
	}
	t.DialContext = (&net.Dialer{Control: limitUnsentBytes}).DialContext
	t.MaxIdleConnsPerHost = idleConnsMax
	return t, nil
}

// request sends requests to the store with a client that is bound to ctx, and does not retry.
type request func(ctx context.Context, client minio.Core) error

// retry repeats a request as transfer.Retry does.
func (b *Bucket) retry(ctx context.Context, timeouts transfer.Timeouts, r request) error {
	return transfer.Retry(ctx, timeouts, func(ctx context.Context) error { return b.attempt(ctx, r) })
}

// attempt sends a request, and sends it again if the store replies that the bucket is in another region.
func (b *Bucket) attempt(ctx context.Context, r request) error {
	region, err := b.findRegion(ctx)
	if err == nil {
		err = b.send(ctx, region, r)
	}
	if other := redirectedRegion(err); other != "" && other != region {
		if b.options.Region != "" {
			return fmt.Errorf("the bucket is in the region %s, not in %s: set backup-region=%[1]s", other, region)
		}
		b.region.Store(other)
		err = b.send(ctx, other, r)
	}
	return b.classify(err)
}

// findRegion returns the region for which to sign. If none is known yet, it asks the store.
func (b *Bucket) findRegion(ctx context.Context) (region string, err error) {
	if region = b.region.Load().(string); region != "" {
		return region, nil
	}
	err = b.send(ctx, "", func(ctx context.Context, client minio.Core) (err error) {
		region, err = client.GetBucketLocation(ctx, b.name)
		return err
	})
	b.region.CompareAndSwap("", region)
	return region, err
}

// redirectedRegion returns the bucket's region if err refuses a request for another region, and otherwise "".
func redirectedRegion(err error) string {
	response := minio.ToErrorResponse(err)
	if slices.Contains([]int{http.StatusMovedPermanently, http.StatusTemporaryRedirect, http.StatusBadRequest}, response.StatusCode) {
		return response.Region
	}
	return ""
}

// send calls r with a client of its own. A minio.Client cannot change its region, and lists single pages without a
// context. The clients share their connections and credentials.
func (b *Bucket) send(ctx context.Context, region string, r request) error {
	client, err := minio.NewCore(b.url.Host, &minio.Options{
		Secure:     b.url.Scheme == "https",
		Region:     region,
		Creds:      b.credentials,
		Transport:  boundTransport{ctx, b.transport},
		MaxRetries: 1,
	})
	if err != nil {
		return err
	}
	return r(ctx, *client)
}

// boundTransport sends each request under ctx, and reports the bytes of both bodies as progress.
type boundTransport struct {
	ctx  context.Context
	next http.RoundTripper
}

func (t boundTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.WithContext(t.ctx)
	if req.Body != nil {
		req.Body = t.watch(req.Body)
	}
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	transfer.Progress(t.ctx)
	resp.Body = t.watch(resp.Body)
	return resp, nil
}

func (t boundTransport) watch(body io.ReadCloser) io.ReadCloser {
	return struct {
		io.Reader
		io.Closer
	}{io.TeeReader(body, transfer.ProgressWriter(t.ctx)), body}
}

// refusal is a response of the store that has the meaning of an error of package fs.
type refusal struct {
	error
	meaning error
}

func (r refusal) Unwrap() []error { return []error{r.error, r.meaning} }

// classify marks the errors that a retry may cure, and those that backup.Target defines. err may be nil.
func (b *Bucket) classify(err error) error {
	var response minio.ErrorResponse
	var noCredentials credentialsError
	switch {
	case err == nil, errors.As(err, new(*tls.CertificateVerificationError)), errors.Is(err, http.ErrSchemeMismatch):
		return err
	case errors.As(err, &noCredentials) && !noCredentials.isRenewal:
		return err
	case !errors.As(err, &response): // the connection has failed
		return transfer.Temporary(err)
	}
	switch response.Code {
	case minio.NoSuchKey:
		return refusal{err, fs.ErrNotExist}
	case minio.AccessDenied:
		return refusal{err, fs.ErrPermission}
	case "ExpiredToken":
		b.credentials.Expire()
		return transfer.Temporary(err)
	case "RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted":
		return transfer.Temporary(err)
	}
	switch status := response.StatusCode; {
	case status == http.StatusNotImplemented, status == http.StatusInsufficientStorage:
		return err
	// The completion of an upload reports its failure in the body of a response with the status 200.
	case status <= http.StatusOK, status == http.StatusRequestTimeout, status == http.StatusTooManyRequests, status >= 500:
		return transfer.Temporary(err)
	}
	return err
}
