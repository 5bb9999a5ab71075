package cli

import (
	"cmp"
	"errors"
	"os"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/server/accessrules"
)

const accessHelp = `Access of clients:
  auth                 who is admitted: tokens, at first (clients with an open token or a ticket); anyone; or those with
                       a JSON Web Token, by the URL of a key set or a PEM file. The cluster stores the file's public keys
  auth-audience        the names of which the claim aud of a token must have one. With none, tokens that have aud are refused
  auth-issuer          the claim iss that a token must have, or none
  auth-user-claim      the claim that names the user; at first sub
  web-origins          the origins that may connect beside those of a node's host, such as
                       https://app.example.com,https://*.example.com; * for all; or none
  trusted-proxies      addresses or networks, such as 10.0.0.0/8, whose header X-Forwarded-For is believed, or none
`

func (list *settingList) addAccess(a admin.AccessRules) {
	for _, name := range accessrules.Names {
		list.add(name, cmp.Or(a[name], accessrules.Default(name)+" (not set)"))
	}
}

var errNoKeyFile = errors.New("auth: want tokens, anyone, the URL of a key set, or a PEM file that can be read")

// loadAccess replaces the path of a key file in a by its text, and returns the checked rules. So a private key never
// leaves this machine.
func loadAccess(a admin.AccessRules) (admin.AccessRules, error) {
	if file := a["auth"]; accessrules.NamesKeys(file) && !strings.Contains(file, "://") && !strings.Contains(file, "-----BEGIN") {
		content, _ := os.ReadFile(file) // its error quotes the value, which might be a secret
		if a["auth"] = input.Text(content); !strings.Contains(a["auth"], "-----BEGIN") {
			return nil, errNoKeyFile
		}
	}
	return accessrules.Check(a)
}
