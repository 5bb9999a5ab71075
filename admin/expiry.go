package admin

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// The holders of certificates, in NodeStatus.OtherCertificates and in the metrics.
const (
	CertificateOfNode      = "node"
	CertificateOfAuthority = "authority"
	CertificateOfWebPort   = "web"
	CertificateOfRedisPort = "redis"
)

const (
	// certWarning is how long before the certificate of a node or of its authority ends Advice warns about it.
	certWarning = 30 * 24 * time.Hour
	// endWarning is the same for all else that ends. It is shorter, because ACME clients renew 30 days before the end.
	endWarning = 21 * 24 * time.Hour
)

var otherCertificates = map[string]struct {
	name, remedy string
	warning      time.Duration
}{
	CertificateOfAuthority: {"the authority", "see docs/security/operators.md#certificates", certWarning},
	CertificateOfWebPort:   {"the web port", "replace the files of --web-cert and --web-key", endWarning},
	CertificateOfRedisPort: {"the Redis port", "replace the files of --redis-tls-cert and --redis-tls-key", endWarning},
}

// ExpiredPorts returns a fault for each port of the node whose certificate has ended by now.
func (n NodeStatus) ExpiredPorts(now time.Time) (faults []Fault) {
	for _, of := range []string{CertificateOfWebPort, CertificateOfRedisPort} {
		if end, ok := n.OtherCertificates[of]; ok && now.After(end) {
			c := otherCertificates[of]
			message := fmt.Sprintf(
				"the certificate of %s ended on %s, so its clients cannot connect: %s",
				c.name,
				formatDate(end),
				c.remedy,
			)
			faults = append(faults, Fault{Code: FaultCertificateExpired, Message: message})
		}
	}
	return faults
}

// expiryAdvice warns about the certificates, API tokens and operators' credentials that end soon.
func (st *Status) expiryAdvice(now time.Time) (out []string) {
	for _, n := range st.Nodes {
		if !n.CertificateEnd.IsZero() && n.CertificateEnd.Sub(now) < certWarning {
			out = append(out, fmt.Sprintf("the certificate of %s ends on %s: baton pki renew", n.Name, formatDate(n.CertificateEnd)))
		}
		for _, of := range slices.Sorted(maps.Keys(n.OtherCertificates)) {
			c, end := otherCertificates[of], n.OtherCertificates[of]
			if end.After(now) && end.Sub(now) < c.warning {
				out = append(out, fmt.Sprintf("the certificate of %s at %s ends on %s: %s", c.name, n.Name, formatDate(end), c.remedy))
			}
		}
	}
	for _, t := range st.Tokens {
		if t.ExpiresInUS > 0 && t.ExpiresInUS < endWarning.Microseconds() {
			end := formatDate(now.Add(time.Duration(t.ExpiresInUS) * time.Microsecond))
			out = append(out, fmt.Sprintf("token %s ends on %s: create another, give it to its holder, and revoke this one", t.Name, end))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(st.OperatorEnds)) {
		if end := st.OperatorEnds[name]; end.Sub(now) < endWarning {
			out = append(
				out,
				fmt.Sprintf("the certificate of operator %s ends on %s: see docs/security/operators.md", name, formatDate(end)),
			)
		}
	}
	return out
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
