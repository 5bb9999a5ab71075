package admin

import "context"

// WebHashes are the certificates for development that the cluster's nodes show to
// browsers.
type WebHashes struct {
	// Hashes are SHA-256, in base64: of this week's certificate and of the next week's.
	Hashes []string `json:"hashes"`
}

// WebHashes returns what a page passes to open as hashes, where the nodes have no public
// certificate.
func (a *Client) WebHashes(ctx context.Context) (WebHashes, error) {
	return call(ctx, a, MethodWebHashes, struct{}{})
}
