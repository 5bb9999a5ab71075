// Package pki creates the certificates of a cluster, and the TLS configuration of its clients.
// A cluster has its own certificate authority, which is a directory of files:
//
//	ca.crt, ca.key        the authority; ca.key is needed only to issue certificates
//	cluster.key           the secret from which the nodes derive their keys
//	NAME.crt, NAME.key    a node
//	admin.crt, admin.key  an operator
//
// A node's host needs ca.crt, cluster.key and its own two files. An operator needs ca.crt,
// admin.crt and admin.key. A client needs only ca.crt.
//
// The command "baton pki" also shows certificates and replaces the authority. To create a
// node's files with a join token, call server.Enrol.
package pki

import (
	"crypto/tls"

	"github.com/baton-cluster/baton/internal/pki"
)

// ServerName is the DNS name in every node's certificate, which every client verifies.
const ServerName = pki.ServerName

// Init creates the files of a new cluster in dir: its authority, its secret and the operator's
// certificate. It creates dir if necessary. If a file exists, Init fails with kind Exists and
// leaves dir unchanged.
func Init(dir string) error { return pki.Init(dir) }

// Issue creates NAME.crt and NAME.key in dir for a node. The certificate is valid as server and
// as client, for ServerName and for hosts (names or IP addresses). dir must hold ca.crt and
// ca.key. Issue overwrites nothing.
//
// A name has 1 to 63 letters, digits, dots, dashes and underscores, and begins with a letter or
// digit; "ca" and "cluster" are reserved. The name "admin", without hosts, issues the operator's
// certificate. Init has done that already, so it is needed only if the key was lost or leaked.
func Issue(dir, name string, hosts []string) error { return pki.Issue(dir, name, hosts) }

// IssueInto writes all files that a node's machine needs to the directory out, which it creates
// if necessary: ca.crt, cluster.key, and new keys and certificates for the node and for an
// operator. It replaces earlier files. dir must hold ca.crt, ca.key and cluster.key, and is only
// read; ca.key is not copied. name and hosts are as for Issue.
func IssueInto(dir, out, name string, hosts []string) error {
	return pki.IssueInto(dir, out, name, hosts)
}

// Renew issues new certificates for the named nodes in dir, or for all of them if no name is
// given. The operator's is called "admin". Role, hosts and key stay the same, for five years or
// until the authority ends. Only NAME.crt changes: copy it over the old file on the node's host,
// and the node starts to use it. dir must hold ca.crt and ca.key. If a node's key was lost or
// leaked, use Issue.
func Renew(dir string, names ...string) error { return pki.Renew(dir, names...) }

// LoadClient reads ca.crt from dir and returns a client configuration. The configuration verifies
// that the server is a node of that cluster, and offers the client protocol.
func LoadClient(dir string) (*tls.Config, error) { return pki.LoadClient(dir) }
