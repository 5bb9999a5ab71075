package pki

import (
	"path/filepath"
	"time"
)

// sharedMarker is the file whose existence makes a node send ca.key to the nodes that join.
var sharedMarker = newFile{sharedFile, []byte("While this file exists, nodes that join with a token get a copy of ca.key.\n"), 0o644}

// InitShared prepares dir for the first node of a cluster with a shared authority: each node
// that joins with a token gets ca.key, so that no machine is indispensable for issuing and
// renewing certificates.
//
// Unless dir has ca.crt, InitShared creates the files of Init, and ca.shared. Unless dir has
// the node's certificate, it issues that. name and host are as for CheckRequest.
func InitShared(dir, name, host string) error {
	if err := CheckRequest(name, host); err != nil {
		return err
	}
	if !exists(dir, caName+certSuffix) {
		if err := Init(dir); err != nil {
			return err
		}
		if err := replaceFile(dir, sharedMarker); err != nil {
			return err
		}
	}
	if Enrolled(dir, name) {
		return nil
	}
	return Issue(dir, name, hostList(host))
}

// SharedKey returns the content of ca.key for a joining node, or nil if dir has no ca.shared.
// The choice is a file of the signing node and not replicated state, so that no other node
// can obtain a key that was not meant to be shared.
func SharedKey(dir string) ([]byte, error) {
	if !exists(dir, sharedFile) {
		return nil, nil
	}
	return readFile(filepath.Join(dir, caName+keySuffix), "copy it from another node, or remove "+sharedFile)
}

// saveSharedKey writes ca.key and ca.shared on a joining node, and issues an operator's
// certificate. dir must hold ca.crt. It may be repeated after a crash.
func saveSharedKey(dir string, key []byte) error {
	if err := createIfMissing(dir, newFile{caName + keySuffix, key, 0o600}); err != nil {
		return err
	}
	now := time.Now()
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	operator, err := signer.issue(RoleAdmin, adminName, nil, now)
	if err != nil {
		return err
	}
	return replaceFiles(dir, append(operator, sharedMarker))
}

// IssuedByHand reports whether dir has an authority that InitShared did not create.
func IssuedByHand(dir string) bool { return exists(dir, caName+certSuffix) && !exists(dir, sharedFile) }
