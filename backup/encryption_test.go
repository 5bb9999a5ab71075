package backup

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestEncryption(t *testing.T) {
	var public []string
	var private []PrivateKey
	for range 3 {
		secret, text, err1 := GenerateKey()
		keys, err2 := ParsePrivateKeys(strings.NewReader(secret))
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if _, err := ParsePublicKeys(secret); err == nil || strings.Contains(err.Error(), secret) {
			t.Errorf("a private key in place of a public one: %v", err)
		}
		public, private = append(public, text), append(private, keys...)
	}
	var file bytes.Buffer
	to, err := ParsePublicKeys(public[:2]...)
	if err := errors.Join(err, to.Encrypt(&file, func(w io.Writer) error {
		_, err := w.Write(bytes.Repeat([]byte("personal"), 20_000))
		return err
	})); err != nil || bytes.Contains(file.Bytes(), []byte("personal")) {
		t.Fatalf("not encrypted: %v", err)
	}
	// The visitor stops early, like the restore of one cell from an archive.
	read := func(data []byte, keys ...PrivateKey) error {
		return Read(bytes.NewReader(data), keys, func(_ Info, r io.Reader) error {
			if head, _ := io.ReadAll(io.LimitReader(r, 8)); string(head) != "personal" {
				return errors.New("other content")
			}
			return nil
		})
	}
	if err := errors.Join(read(file.Bytes(), private[0]), read(file.Bytes(), private[2], private[1])); err != nil {
		t.Error(err)
	}
	if err := read(file.Bytes()); !errors.Is(err, ErrNoKey) {
		t.Errorf("without a key: %v", err)
	}
	errs := []error{read(file.Bytes(), private[2])}
	for _, at := range []int{40, 200, 1000, 100_000, file.Len() - 1} {
		changed := bytes.Clone(file.Bytes())
		changed[at] ^= 1
		errs = append(errs, read(changed, private[0]), read(changed[:at], private[0]))
	}
	for i, err := range errs {
		if wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
			t.Errorf("case %d: %v", i, err)
		}
	}
}
