package pki

import (
	"slices"
	"strings"
	"time"
)

// Replace creates a new authority in dir, which signs from now on, and a new
// secret. ca.crt then has both the new and the former authority, so that nodes
// and clients with this file accept the certificates of both. A secret in
// cluster.key is current while its authority is in ca.crt:
//   - Nodes encrypt gossip with the secret of their own certificate's
//     authority, and accept both secrets.
//   - They wrap the key ring with the former secret, which all nodes have. The
//     first leader that was started after Finish begins a new generation.
//   - Former secrets stay in cluster.key, because a starting node may read an
//     older key ring first.
//
// Replace fails with kind Exists if a replacement is in progress.
func Replace(dir string) error { return replaceAuthorityAt(dir, time.Now()) }

func replaceAuthorityAt(dir string, now time.Time) error {
	former, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	if len(former.trusts) > 1 {
		return newError(
			Exists,
			dir,
			"the authority in %s is being replaced already; finish that with `baton pki replace %s --finish`",
			dir,
			dir,
		)
	}
	old, err := readSecrets(dir)
	if err != nil {
		return err
	}
	next, secret, err := newAuthority(now)
	if err != nil {
		return err
	}
	key, err := encodeKey(next.key)
	if err != nil {
		return newError(Invalid, "", "cannot encode the authority's key: %w", err)
	}
	// The order makes a crash harmless. After the first write, the new secret has
	// no authority and is ignored. After the second, the former authority still
	// signs, and Finish drops the new authority.
	if err := replaceFile(dir, append(secrets{secret}, old...).encodeAsFile()); err != nil {
		return err
	}
	bothCerts := slices.Concat(encodeCert(next.cert.Raw), encodeCert(former.cert.Raw))
	if err := replaceFile(dir, newFile{caName + certSuffix, bothCerts, 0o644}); err != nil {
		return err
	}
	return replaceFile(dir, newFile{caName + keySuffix, key, 0o600})
}

// Finish ends a replacement: ca.crt keeps only the signing authority. Processes
// that start with this file reject certificates of the other authority. Finish
// fails with kind Mismatched while dir holds such certificates, because they
// would become unusable.
func Finish(dir string) error { return finishReplacementAt(dir, time.Now()) }

func finishReplacementAt(dir string, now time.Time) error {
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(signer.trusts), signer.cert.Equal)
	left, err := leafNames(dir, others)
	if err != nil {
		return err
	}
	if len(left) > 0 && signer.cert != signer.trusts[0] {
		return newError(
			Mismatched,
			dir,
			"%s in %s belongs to the former authority, but the new authority issued the certificates of %s; finish where `baton pki replace` was run",
			caName+keySuffix,
			dir,
			strings.Join(left, ", "),
		)
	}
	if len(left) > 0 {
		return newError(
			Mismatched,
			dir,
			"the former authority issued the certificates of %s: run `baton pki renew %s` and copy them to their hosts; remove any that should no longer be accepted",
			strings.Join(left, ", "),
			dir,
		)
	}
	return replaceFile(dir, newFile{caName + certSuffix, encodeCert(signer.cert.Raw), 0o644})
}
