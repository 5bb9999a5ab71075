package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/baton-cluster/baton/internal/env/fileowner"
)

const (
	pemCert = "CERTIFICATE"
	pemKey  = "PRIVATE KEY"
)

// newFile describes a file that is to be written.
type newFile struct {
	name string
	data []byte
	mode fs.FileMode
}

// createAllOrNone creates all the files, or none: on an error it removes the files
// that it created. It overwrites nothing.
func createAllOrNone(dir string, files []newFile) (err error) {
	var made []string
	defer func() {
		if err != nil {
			for _, path := range made {
				_ = os.Remove(path)
			}
		}
	}()
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		out, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, f.mode)
		if errors.Is(err, fs.ErrExist) {
			return newError(
				Exists,
				path,
				"%s exists already, and is never overwritten; choose another name or directory, or move it away",
				path,
			)
		}
		if err != nil {
			return newError(Unreadable, path, "cannot create %s: %w", path, err)
		}
		made = append(made, path)
		fileowner.Inherit(out)
		_, err = out.Write(f.data)
		err = errors.Join(err, out.Sync(), out.Close())
		if err != nil {
			return newError(Unreadable, path, "cannot write %s: %w", path, err)
		}
	}
	return syncDir(dir)
}

// replaceFiles calls replaceFile for each file, in order.
func replaceFiles(dir string, files []newFile) error {
	for _, f := range files {
		if err := replaceFile(dir, f); err != nil {
			return err
		}
	}
	return nil
}

// exists reports whether dir has a file of that name.
func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// syncDir makes the directory's entries durable, so that a power failure cannot
// lose the cluster's keys.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return newError(Unreadable, dir, "cannot open %s: %w", dir, err)
	}
	defer d.Close()
	if err := d.Sync(); err != nil {
		return newError(Unreadable, dir, "cannot sync %s: %w", dir, err)
	}
	return nil
}

// readFile returns a small file's content. If the file is missing, the error
// includes hint, which explains how to get it.
func readFile(path, hint string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		missing := newError(Missing, path, "%s is missing; %s", path, hint)
		missing.err.Cause = err
		return nil, missing
	}
	if err != nil {
		return nil, newError(Unreadable, path, "cannot open %s: %w", path, err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, fileBytesMax+1))
	if err != nil {
		return nil, newError(Unreadable, path, "cannot read %s: %w", path, err)
	}
	if len(data) > fileBytesMax {
		return nil, newError(Unreadable, path, "%s is larger than %d bytes, too large for a certificate or key", path, fileBytesMax)
	}
	return data, nil
}

// parseCert reads exactly one certificate.
func parseCert(path string, data []byte) (*x509.Certificate, error) {
	certs, err := parseCerts(path, data)
	if err != nil {
		return nil, err
	}
	if len(certs) > 1 {
		return nil, newError(Unreadable, path, "%s holds %d PEM certificates, not one; restore it or issue it again", path, len(certs))
	}
	return certs[0], nil
}

// parseCerts reads one or more certificates.
func parseCerts(path string, data []byte) (certs []*x509.Certificate, err error) {
	for rest := data; len(certs) == 0 || len(bytes.TrimSpace(rest)) > 0; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil || block.Type != pemCert {
			return nil, newError(Unreadable, path, "%s does not hold PEM certificates alone; restore it or issue it again", path)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, newError(Unreadable, path, "%s does not hold a certificate (%w); restore it or issue it again", path, err)
		}
		certs = append(certs, cert)
	}
	return certs, nil
}

// parseKey reads exactly one ECDSA private key.
func parseKey(path string, data []byte) (*ecdsa.PrivateKey, error) {
	block, rest := pem.Decode(data)
	if block == nil || block.Type != pemKey || len(bytes.TrimSpace(rest)) > 0 {
		return nil, newError(Unreadable, path, "%s does not hold one PEM private key; restore it or issue it again", path)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, newError(Unreadable, path, "%s does not hold a private key (%w); restore it or issue it again", path, err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, newError(Unreadable, path, "%s holds a %T, not an ECDSA key; issue it again", path, parsed)
	}
	return key, nil
}

// secrets is the content of cluster.key: one secret for each authority that the
// cluster has had, the newest first.
type secrets [][]byte

// forAuthority returns the secret that was created with ca, or nil if it is
// missing.
func (s secrets) forAuthority(ca *x509.Certificate) []byte {
	for _, secret := range s {
		if secretFingerprint(secret) == ca.Subject.SerialNumber {
			return secret
		}
	}
	return nil
}

// encodeAsFile encodes the secrets as cluster.key.
func (s secrets) encodeAsFile() newFile {
	var text []byte
	for _, secret := range s {
		text = append(hex.AppendEncode(text, secret), '\n')
	}
	return newFile{clusterKeyFile, text, 0o600}
}

// readSecrets reads cluster.key in dir.
func readSecrets(dir string) (secrets, error) {
	path := filepath.Join(dir, clusterKeyFile)
	data, err := readFile(path, "copy it from where `baton pki init` was run")
	if err != nil {
		return nil, err
	}
	return parseSecrets(path, data)
}

func parseSecrets(path string, data []byte) (s secrets, err error) {
	for line := range bytes.Lines(append(bytes.TrimSpace(data), '\n')) {
		secret, err := hex.DecodeString(string(bytes.TrimSpace(line)))
		if err != nil || len(secret) != clusterKeyBytes {
			return nil, newError(
				Unreadable,
				path,
				"%s does not hold %d bytes in hex on each line; copy it again from where the cluster's files were made",
				path,
				clusterKeyBytes,
			)
		}
		s = append(s, secret)
	}
	return s, nil
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: der})
}

func encodeKey(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: der}), nil
}
