package pki

import (
	"encoding/pem"
	"os"
	"time"
)

// OperatorLifeMax is how long the credential of a named operator may be valid.
const OperatorLifeMax = leafLife

// Operator is the new key and certificate of a named operator. Nodes accept the certificate only after it was
// recorded; admin.Client.CreateOperator does both.
type Operator struct {
	Certificate []byte // DER
	out         string
	files       []newFile
}

// NewOperator creates a credential that Save writes to the directory out. dir must hold ca.crt and ca.key. name has
// the form of a node's name (see Issue), and life is from a second to OperatorLifeMax. NewOperator creates out, and
// fails with kind Exists if that holds certificates already.
func NewOperator(dir, out, name string, role Role, life time.Duration) (*Operator, error) {
	switch {
	case checkName(name) != nil:
		return nil, newError(
			Invalid,
			"",
			"%q cannot be an operator's name: use 1 to %d letters, digits, dots, dashes and underscores, and not admin, ca or cluster",
			name,
			nameBytesMax,
		)
	case !role.IsOperator():
		return nil, newError(Invalid, "", "invalid role %q: use %s, %s or %s", role, RoleReadOnly, RoleBackup, RoleAdmin)
	case life < time.Second || life > OperatorLifeMax:
		return nil, newError(Invalid, "", "an operator's credential is valid for 1s to %v, not %v", OperatorLifeMax, life)
	case !exists(dir, caName+keySuffix):
		return nil, newError(Missing, dir, "%s has no ca.key: create operators on a node's machine, or where `baton pki init` was run", dir)
	}
	now := time.Now()
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return nil, err
	}
	signer.life = life
	files, err := signer.issue(role, name, nil, now)
	if err != nil {
		return nil, err
	}
	files[0].name, files[1].name = adminName+certSuffix, adminName+keySuffix
	files = append(files, signer.trusts.encodeAsFile())
	for _, f := range files {
		if exists(out, f.name) {
			return nil, newError(Exists, out, "%s has %s already, which is never overwritten; choose another directory", out, f.name)
		}
	}
	if err := os.MkdirAll(out, 0o700); err != nil {
		return nil, newError(Unreadable, out, "cannot create %s: %w", out, err)
	}
	block, _ := pem.Decode(files[0].data)
	return &Operator{Certificate: block.Bytes, out: out, files: files}, nil
}

// Save writes the files that LoadAdmin reads.
func (o *Operator) Save() error { return createAllOrNone(o.out, o.files) }
