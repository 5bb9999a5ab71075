package admin

import "context"

// WebHashes identify the development certificates that the nodes present to browsers.
type WebHashes struct {
	// Hashes are SHA-256, in base64: of this week's certificate and of the next week's.
	Hashes []string `json:"hashes"`
}

// WebHashes returns the value of the option hashes that a page needs if the nodes have no
// public certificate.
func (a *Client) WebHashes(ctx context.Context) (WebHashes, error) {
	return call(ctx, a, MethodWebHashes, struct{}{})
}
