package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/test/rig"
)

// G6: each command that goes back to an older state either skips its logins, or asks.
func TestRestoreAsksAboutLogins(t *testing.T) {
	f := testCluster(t, "--web")
	d := &disaster{f, t, map[string]string{"BATON_ADDR": strings.Join(f.MgmtAddrs(), ","), "BATON_PKI": f.PKI}}
	ctx, first := rig.Context(t), f.Nodes[0]
	token, _ := d.run(exitOK, "token", "create", "shop", "--json").fields(t)["token"].(string)
	client, err := backend.New(backend.Config{Nodes: []string{"http://" + f.UserAddrs(0)[0]}, Token: token})
	rig.Must(t, err)
	defer client.Close()
	logins, err := client.Logins("shop")
	rig.Must(t, err)
	expectLogin := func(after string, want bool) {
		t.Helper()
		if l, err := logins.Load(ctx, "cookie"); err != nil || (l != nil) != want {
			t.Fatalf("after %s, a load gives %v, %v", after, l, err)
		}
	}
	id, _, err := logins.Save(ctx, backend.Save{NewCookie: "cookie", User: "ada", Value: []byte("1")})
	rig.Must(t, err)
	backup, lines := filepath.Join(d.Dir, "sessions.snap"), filepath.Join(d.Dir, "sessions.jsonl")
	d.run(exitOK, "snapshot", "save", backup)
	rig.Must(t, os.WriteFile(lines, []byte(d.run(exitOK, "export", "--from", backup).stdout), 0o600))

	if out := d.run(exitOK, "clients", "disconnect", "ada").stdout; !strings.Contains(out, "logins ended at the site shop: 1") {
		t.Errorf("the revocation says %q", out)
	}
	expectLogin("a revocation", false)
	runBaton(d.env, "", "import", lines)
	expectLogin("an import", false)
	runBaton(d.env, "", "session", "restore", "login:shop:"+id, "--from", backup)
	expectLogin("the restore of the session", false)

	restore := []string{"snapshot", "restore", backup, "--name", first.Name, "--data", d.data(first), "--mgmt-addr", first.Mgmt}
	for _, choice := range []string{"end", "keep"} {
		for _, n := range d.Nodes {
			n.Process.Kill()
			rig.Must(t, os.RemoveAll(d.data(n)))
		}
		if r := d.run(exitRefused, restore...); !strings.Contains(r.stderr, "--logins end") {
			t.Errorf("a restore without a choice says %q", r.stderr)
		}
		d.run(exitOK, append(restore, "--logins", choice)...)
		d.alone(first)
		expectLogin("a restore with --logins "+choice, choice == "keep")
	}
}

// The command "test" gives its command a node, on which the commands for logins run here.
func TestTestsGetANode(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip(err)
	}
	self, err := os.Executable()
	rig.Must(t, err)
	r := runBaton(nil, "", "test", "--", "sh", "-ec", `
		export `+runAsBaton+`=1
		post() { curl -sf --noproxy '*' -H "Authorization: Bearer $BATON_TOKEN" $BATON_NODES/v1/logins/shop/$1 -d "$2"; echo; }
		post save '{"new_cookie": "a", "user": "ada", "value": "e30="}'
		post save '{"new_cookie": "b", "value": "e30="}'
		$0 status
		$0 token list
		$0 logins list shop --user ada
		for command in 'logins list shop --user' 'logins end shop --yes --user' 'clients disconnect' 'session close --yes --identity'; do
			$0 $command "$(printf 'ada\r')" 2>&1 | grep -q 'with white space'
		done
		$0 logins end shop --all
		$0 logins end shop --user ada --yes 2>&1
		post load '{"cookie": "a"}'
		$0 logins end shpo --user ada --yes && exit 1
		$0 logins reset shop --yes && exit 1
		$0 logins reset shop --former-is-current --yes
		$0 logins reset shop --yes
		run=$(post import '{}' | sed 's/.*"run":\([^,}]*\).*/\1/')
		post import '{"live": true, "run": '$run'}'
		$0 logins end shop --all --yes 2>&1 && exit 1
		exit 7`, self)
	want := regexp.MustCompile(
		`(?s)2 \(all are logins.*shop +1 +1 +0 +test\n.*shop +save +2 .*EVICTED\ntest .* 1 +1 +0\nID .*\n[a-z2-7]{18} .*` +
			`selected: 2; add --yes.*selected: 1\n.*logins ended: 1\n{"outcome":"ended"}\nlogins ended: 1\nsite shop accepts` +
			`.*site shop is closed`,
	)
	if r.code != 7 || !want.MatchString(r.stdout) {
		t.Errorf("the exit code is %d, after:\n%s\n%s", r.code, r.stdout, r.stderr)
	}
}
