package auth

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"os"
)

// keyCache is the path of a file with the last key set that was fetched, or empty.
type keyCache string

type cachedKeys struct {
	URLHash []byte            `json:"url_sha256"` // the URL may have a secret
	Keys    []json.RawMessage `json:"keys"`
}

func hashURL(url string) []byte {
	sum := sha256.Sum256([]byte(url))
	return sum[:]
}

// load returns the keys that were fetched from a URL. The set is empty if the file is missing, damaged or of another URL.
func (c keyCache) load(url string) *jwks {
	var cached cachedKeys
	text, err := os.ReadFile(string(c))
	if err != nil || json.Unmarshal(text, &cached) != nil || !bytes.Equal(cached.URLHash, hashURL(url)) {
		return &jwks{}
	}
	return parseJWKS(cached.Keys)
}

// store replaces the file, if the keys have changed. If that fails it removes the file, which may have retired keys.
func (c keyCache) store(url string, set *jwks) error {
	if c == "" {
		return nil
	}
	text, err := json.Marshal(cachedKeys{hashURL(url), set.text})
	if err != nil {
		return err
	}
	if former, _ := os.ReadFile(string(c)); bytes.Equal(former, text) {
		return nil
	}
	if err = c.write(text); err != nil {
		_ = os.Remove(string(c))
	}
	return err
}

// write need not be atomic, because load ignores a file that is cut short.
func (c keyCache) write(text []byte) error {
	f, err := os.OpenFile(string(c), os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_SYNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(text)
	return err
}
