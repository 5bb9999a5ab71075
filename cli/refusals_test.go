package cli

import (
	"maps"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// commandsMax is the budget of commands, including those that only group others.
const commandsMax = 95

func TestCommandsStayFew(t *testing.T) {
	if n := countCommands((&program{}).newRootCmd()); n > commandsMax {
		t.Errorf("there are %d commands, want at most %d", n, commandsMax)
	}
}

func countCommands(parent *cobra.Command) (n int) {
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			n += 1 + countCommands(cmd)
		}
	}
	return n
}

// A missing argument, a flag that does not apply, or a variable must not make a command do more than was asked for.
func TestAmbiguousCommandIsRefused(t *testing.T) {
	t.Parallel()
	m := machine{"BATON_ALL": "true", "BATON_SESSION": "s", "BATON_DEAD": "true", "BATON_RESTORE": "true", "BATON_KIND": "operator"}
	for line, want := range map[string]string{
		"token create":                                    "accepts 1 arg",
		"token create --role admin":                       "accepts 1 arg",
		"token create n4 --role join":                     "accepts 0 arg",
		"token create ada --role root":                    "want backend",
		"token create ada --role admin --prefix cart:":    "--prefix does not apply",
		"token create ada --role admin --permission call": "--permission does not apply",
		"token create s --role open --prefix cart:":       "--prefix does not apply",
		"token create shop --identity ada":                "--identity does not apply",
		"token create shop --out dir":                     "--out does not apply",
		"token create --role open --ttl 25h":              "--ttl must be",
		"token create --role open --ttl 0":                "--ttl must be",
		"token create --role join --ttl 745h":             "--ttl must be",
		"token revoke ada --kind=":                        "want api",
		"clients disconnect --session s":                  "accepts 1 arg",
		"clients disconnect --session s --client=":        "it is empty",
		"clients disconnect --all":                        "need --session",
		"clients disconnect ada --all --session s":        "take no IDENTITY",
		"clients disconnect --all --client 0 --session s": "none of the others",
		"clients --connections --identity ada":            "none of the others",
		"clients --connections --limit 0":                 "--limit",
		"clients --node n1":                               "need --connections",
		"export --session=":                               "it is empty",
		"export --session s --prefix s":                   "none of the others",
		"leave --dead":                                    "needs the name",
		"leave --cell b":                                  "needs --dead",
		"migrate --to n2":                                 "accepts 1 arg",
		"migrate --connection 1":                          "needs --node",
		"migrate s --connection 1 --node n1":              "takes no session",
		"snapshot verify backups --at 5":                  "needs --restore",
		"snapshot verify backups --restore --live":        "none of the others",
	} {
		m.expect(t, exitUsage, line, want)
	}
}

func TestRolesLimitCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	m := newMachine(t)
	out, _ := m.start(t, "--init", "--name", "n1", "--pki", "certs")
	m = machine{"BATON_ADDR": nextField(t, out, "mgmt_addr"), "BATON_PKI": "certs", "BATON_TIMEOUT": "1m"}
	with := func(name, value string) machine {
		changed := maps.Clone(m)
		changed[name] = value
		return changed
	}
	m.expect(t, exitOK, "session open --id s")
	m.expect(t, exitOK, "session put s name Lovelace")

	for _, role := range []string{"read-only", "backup"} {
		m.expect(t, exitOK, "token create "+role+" --role "+role)
		operator := with("BATON_PKI", role)
		for _, line := range []string{"status", "moves", "clients", "clients --connections", "session show s", "keys", "cells"} {
			if r := operator.expect(t, exitOK, line); strings.Contains(r.stdout, "Lovelace") {
				t.Errorf("baton %s shows a value to the role %s", line, role)
			}
		}
		for _, line := range []string{
			"token create shop", "token create s --role open", "token create --role join",
			"token revoke shop", "token revoke --kind operator " + role, "token revoke --kind join " + strings.Repeat("00", 16),
			"session open", "session get s name", "session put s name Byron", "session delete s name", "session items s notes",
			"session call s echo 1", "session call s echo 1 --query", "session close s",
			"session show s --all-keys", "session show s --key-prefix n", "export --session s",
			"clients disconnect --all --session s", "clients disconnect --client 00 --session s",
			"moves pause 1", "moves cancel 1", "migrate --connection 1 --node n1", "leave n1", "leave --dead n1",
		} {
			operator.expect(t, exitRefused, line+" --json", "permission_denied")
		}
		operator.expect(t, exitRefused, "token create eve --role admin", "ca.key")
	}

	with("BATON_ROLE", "admin").expect(t, exitOK, "token create eve --json", `"role":"backend"`)
	with("BATON_KIND", "operator").expect(t, exitRefused, "token revoke backup")
	m.expect(t, exitRefused, "token revoke --kind operator "+strings.Repeat("00", 16), "no operator has")
	m.expect(t, exitUsage, "token revoke backup --force")
	m.expect(t, exitRefused, "leave --dead n1")
	m.expect(t, exitOK, "snapshot save b.snap")
	m.expect(t, exitFailed, "snapshot verify b.snap --since 2026-03-01T14:05:00Z", "continuous backup")
	m.expect(t, exitUsage, "snapshot verify b.snap --live", "continuous backup")

	m.expect(t, exitOK, "token create other --role open --identity ada", "it opens session other")
	m.expect(t, exitOK, "session show s --key-prefix n", `key "name"`)
	m.expect(t, exitOK, "clients disconnect --all --session s")
	m.expect(t, exitOK, "clients revocations --json", `"session":"s"`)
	m.expect(t, exitOK, "session close s")
	m.expect(t, exitRefused, "session show s --json", "session_closed", `"act":"read"`, `"act":"close"`)
}
