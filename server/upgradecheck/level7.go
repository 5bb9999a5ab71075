package upgradecheck

import (
	"fmt"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/accessrules"
)

// BuildRules holds the rules of this build. `baton upgrade check` and `baton upgrade finalize` both apply them.
var BuildRules = Rules{{7, findMissingAudience}, {7, findPlainBackups}, {7, findPlainPorts}}

func findMissingAudience(s Settings) []Problem {
	for _, n := range s.Status.Nodes {
		if n.StrayAudience != "" {
			return []Problem{{
				fmt.Sprintf("node %s accepts tokens for the audience %s, although none is set", n.Name, n.StrayAudience),
				"run `baton settings set auth-audience=NAME`, or set the Audience of auth.JWT in your program",
			}}
		}
	}
	if access := s.Limits.Access; accessrules.NamesKeys(access[wire.RuleAuth]) && access[wire.RuleAudience] == "" {
		return []Problem{{
			"auth-audience is not set, so tokens that have the claim aud will be refused",
			"run `baton settings set auth-audience=NAME`, with none if your users' tokens have no aud",
		}}
	}
	return nil
}

func findPlainBackups(s Settings) []Problem {
	if p := s.Backup; p.Target == "" || len(p.EncryptTo) > 0 || p.AllowsPlaintext {
		return nil
	}
	return []Problem{
		{
			"the backups are not encrypted",
			"run `baton settings set backup-encrypt-to=KEY` with a key from `baton snapshot keygen`, or with none once all nodes run this build",
		},
	}
}

func findPlainPorts(s Settings) (problems []Problem) {
	for _, n := range s.Status.Nodes {
		if len(n.PlainPorts) > 0 {
			what := fmt.Sprintf("node %s serves other machines without TLS (%s)", n.Name, strings.Join(n.PlainPorts, ", "))
			problems = append(problems, Problem{what, admin.PlainPortsRemedy})
		}
	}
	return problems
}
