package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// CertInfo describes a certificate for display.
type CertInfo struct {
	Name        string    `json:"name"`
	Role        Role      `json:"role"`
	Hosts       []string  `json:"hosts"`
	NotAfter    time.Time `json:"not_after"`
	Fingerprint string    `json:"fingerprint"` // SHA-256, hex
	// ID is Holder.ID; it is empty for the authority.
	ID string `json:"id,omitempty"`
	// Former is set for the authority that is being replaced, and for its
	// certificates. See Replace.
	Former bool `json:"former,omitempty"`
	// Problem is the reason why the certificate would be rejected; empty if it is
	// valid.
	Problem string `json:"problem,omitempty"`
}

// Show lists the certificates in dir, including the authority's, sorted by file
// name. An unusable certificate is listed with its problem. Only a directory
// without a usable authority is an error.
func Show(dir string) ([]CertInfo, error) { return listCertsAt(dir, time.Now()) }

func listCertsAt(dir string, now time.Time) ([]CertInfo, error) {
	trusts, err := loadAuthorities(dir, now)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir) // sorted by name
	if err != nil {
		return nil, newError(Unreadable, dir, "cannot list %s: %w", dir, err)
	}
	var infos []CertInfo
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), certSuffix)
		if !ok || e.IsDir() {
			continue
		}
		if name == caName {
			for _, ca := range trusts {
				info := describeCert(name, ca)
				info.Role, info.Former = RoleCA, ca != trusts[0]
				infos = append(infos, info)
			}
			continue
		}
		path := filepath.Join(dir, e.Name())
		var cert *x509.Certificate
		data, err := readFile(path, "")
		if err == nil {
			cert, err = parseCert(path, data)
		}
		if err != nil {
			infos = append(infos, CertInfo{Name: name, Hosts: []string{}, Problem: err.Error()})
			continue
		}
		info := describeCert(name, cert)
		if err := checkLeaf(path, trusts, cert, info.Role, name, now); err != nil {
			info.Problem = err.Error()
		} else if h := HolderOf(cert); h.IsNamedOperator() {
			info.Name = h.Name
		} else {
			info.Former = trusts.issuer(cert) != trusts[0]
		}
		infos = append(infos, info)
	}
	return infos, nil
}

func describeCert(name string, cert *x509.Certificate) CertInfo {
	sum := sha256.Sum256(cert.Raw)
	info := CertInfo{
		Name:        name,
		Hosts:       append([]string{}, cert.DNSNames...),
		NotAfter:    cert.NotAfter.UTC(),
		Fingerprint: hex.EncodeToString(sum[:]),
	}
	if h := HolderOf(cert); h.Role != RoleNone {
		info.Role, info.ID = h.Role, h.ID
	}
	for _, ip := range cert.IPAddresses {
		info.Hosts = append(info.Hosts, ip.String())
	}
	return info
}
