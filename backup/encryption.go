package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/baton-cluster/baton/internal/wire"
)

// An encrypted backup is a file in the format of age (https://age-encryption.org/v1), so that program can decrypt it.
const ageMagic = "age-encryption.org/"

// ErrNoKey is the cause of the error for an encrypted backup that is read without a private key.
var ErrNoKey = errors.New("the backup is encrypted")

// PrivateKey decrypts backups.
type PrivateKey = age.Identity

// PublicKeys encrypts backups, so that the private key of any of them can decrypt. The zero value encrypts nothing.
type PublicKeys []age.Recipient

// GenerateKey returns the texts of a new pair of X25519 keys.
func GenerateKey() (private, public string, err error) {
	//lint:ignore SA1019 a post-quantum key has 2,000 characters, and cannot be combined with the keys that clusters have.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", "", err
	}
	return key.String(), key.Recipient().String(), nil
}

// ParsePublicKeys reads keys that begin with "age1". It fails with BAD_REQUEST. Its error never quotes a key, which
// might be a private one.
func ParsePublicKeys(texts ...string) (keys PublicKeys, err error) {
	for i, text := range texts {
		//lint:ignore SA1019 its successor refuses X25519 keys.
		parsed, err := age.ParseRecipients(strings.NewReader(text))
		if err != nil {
			return nil, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"key %d is not a public key: use the text age1… that `baton snapshot keygen` prints",
				i+1,
			)
		}
		keys = append(keys, parsed...)
	}
	if err := keys.Encrypt(io.Discard, func(io.Writer) error { return nil }); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the keys cannot be used: %v", err)
	}
	return keys, nil
}

// Texts is the inverse of [ParsePublicKeys]. ok is false if a key has another origin, and no text.
func (k PublicKeys) Texts() (texts []string, ok bool) {
	for _, key := range k {
		text, ok := key.(fmt.Stringer)
		if !ok {
			return nil, false
		}
		texts = append(texts, text.String())
	}
	return texts, true
}

// ParsePrivateKeys reads a file with one key in each line. Lines that begin with # are comments. It fails with BAD_REQUEST.
func ParsePrivateKeys(r io.Reader) ([]PrivateKey, error) {
	keys, err := age.ParseIdentities(r)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "not a file of private keys: use the file that `baton snapshot keygen` has written")
	}
	return keys, nil
}

// Encrypt encrypts the output of write to w, and returns the first error of either.
func (k PublicKeys) Encrypt(w io.Writer, write func(io.Writer) error) error {
	if len(k) == 0 {
		return write(w)
	}
	plain, err := age.Encrypt(w, k...)
	if err != nil {
		return err
	}
	if err := write(plain); err != nil {
		return err
	}
	return plain.Close()
}

// IsEncrypted reports whether r begins like an encrypted file. It consumes nothing.
func IsEncrypted(r *bufio.Reader) bool {
	head, _ := r.Peek(len(ageMagic))
	return string(head) == ageMagic
}

// Read is [ReadArchive] for a backup that may be encrypted, as a whole or file by file. The content is authentic only if
// Read returns nil, so visit must do nothing that cannot be undone. Read fails with SNAPSHOT_BAD if no key fits, or a
// byte has changed; see also [ErrNoKey].
func Read(r io.Reader, keys []PrivateKey, visit func(Info, io.Reader) error) error {
	return decrypt(r, keys, func(r io.Reader) error {
		return ReadArchive(r, func(file Info, r io.Reader) error {
			return decrypt(r, keys, func(r io.Reader) error { return visit(file, r) })
		})
	})
}

// decrypt calls read with the plain content of r, and then authenticates the part that read has left.
func decrypt(r io.Reader, keys []PrivateKey, read func(io.Reader) error) error {
	buffered := bufio.NewReader(r)
	switch {
	case !IsEncrypted(buffered):
		return read(buffered)
	case len(keys) == 0:
		return wire.Errorf(wire.Code_SNAPSHOT_BAD, "%w: name its private key with --backup-key-file", ErrNoKey)
	}
	var plain checkedReader
	if plain.r, plain.err = age.Decrypt(buffered, keys...); plain.err == nil {
		if err := read(&plain); err != nil && plain.err == nil {
			return err
		}
		_, _ = io.Copy(io.Discard, &plain) // plain records the error
	}
	switch {
	case errors.As(plain.err, new(*age.NoIdentityMatchError)):
		return wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"the backup was encrypted to another key, or its header is damaged: check --backup-key-file",
		)
	case plain.err != nil:
		return wire.Errorf(wire.Code_SNAPSHOT_BAD, "the encrypted backup is damaged or incomplete (%w): use another backup", plain.err)
	}
	return nil
}

// checkedReader records the first error other than io.EOF, which its consumer may report as something else.
type checkedReader struct {
	r   io.Reader
	err error
}

func (c *checkedReader) Read(p []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	n, err := c.r.Read(p)
	if err != io.EOF {
		c.err = err
	}
	return n, err
}
