package tutorials

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/test/rig"
)

// oneNodeHeading begins the last section of docs/operations/install.md.
const oneNodeHeading = "\n## Run on one machine\n"

// The blocks of that section, in order.
const (
	startNode = iota
	waitHealthy
	startApp
	admitUsers
	callAsUser
	backUp
	rehearse
	restoreAndStart
	prepareGrowth
	joinCluster
	oneNodeBlocks
)

// machine runs a page's commands in a project, with a state directory and ports of its own.
type machine struct {
	project
	name, state, user, mgmt string
}

func (p project) newMachine(t *testing.T, name string) machine {
	return machine{project: p, name: name, state: t.TempDir(), user: rig.FreeAddr(t), mgmt: rig.FreeAddr(t)}
}

func (m machine) shell(t *testing.T, script string) *exec.Cmd {
	adapt := strings.NewReplacer(
		"baton start", fmt.Sprintf("exec baton start --profile wan --name %s --user-addr %s --mgmt-addr %s", m.name, m.user, m.mgmt),
		"/var/lib", m.state,
	)
	cmd := command(t, "sh", "-ec", adapt.Replace(script))
	cmd.Dir = m.dir
	cmd.Env = append(os.Environ(), "XDG_STATE_HOME="+m.state, "PATH="+filepath.Join(m.clone, "bin")+":"+os.Getenv("PATH"))
	return cmd
}

// spawn runs a script until the test ends.
func (m machine) spawn(t *testing.T, script string) *exec.Cmd {
	cmd := m.shell(t, script)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd
}

func (m machine) awaitOutput(t *testing.T, script, text string) {
	t.Helper()
	await(t, text, func() (string, bool) {
		out, _ := m.shell(t, script).Output()
		return string(out), strings.Contains(string(out), text)
	})
}

// newIssuer returns the file with an identity provider's public key, and the token of a user.
func newIssuer(t *testing.T) (keyFile, token string) {
	public, private, err := ed25519.GenerateKey(nil)
	rig.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	rig.Must(t, err)
	keyFile = filepath.Join(t.TempDir(), "issuer.pem")
	rig.Must(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	claims := jwt.MapClaims{"sub": "ada", "aud": "shop", "exp": time.Now().Add(time.Hour).Unix()}
	token, err = jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(private)
	rig.Must(t, err)
	return keyFile, token
}

// readOneNodePage returns the section's commands for the given first machine. A directory stands for the bucket.
func readOneNodePage(t *testing.T, first machine) (blocks []string) {
	page, err := os.ReadFile(filepath.Join(root, "docs", "operations", "install.md"))
	rig.Must(t, err)
	_, section, _ := strings.Cut(string(page), oneNodeHeading)
	keyFile, token := newIssuer(t)
	adapt := strings.NewReplacer(
		"127.0.0.1:7400", first.user,
		"10.0.0.1:7401", first.mgmt,
		"s3://backups/shop", t.TempDir(),
		"https://login.example.com/jwks.json", keyFile,
		"$JWT", token,
		"curl ", "curl -sS --noproxy '*' ",
	)
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, adapt.Replace(m[2]))
	}
	if len(blocks) != oneNodeBlocks {
		t.Fatalf("the section has %d blocks, and the test runs %d", len(blocks), oneNodeBlocks)
	}
	return blocks
}

// TestOneNode runs each command for one machine in docs/operations/install.md. The room keeps its messages through a restore
// and the growth to three nodes.
func TestOneNode(t *testing.T) {
	if testing.Short() || os.Getenv("BATON_TUTORIALS") == "" {
		t.Skip("installs packages: make test-tutorials")
	}
	p := newProject(t, "typescript")
	run(t, p.makeCommand(t, "node_modules/.installed"))
	first := p.newMachine(t, "n1")
	page := readOneNodePage(t, first)
	say := func(want string) {
		t.Helper()
		first.awaitOutput(t, "baton status --json", `"app_prefixes":["room:"]`) // the app has connected
		if got := strings.TrimSpace(run(t, first.shell(t, page[callAsUser]))); got != want {
			t.Fatalf("the message has the number %s, want %s", got, want)
		}
	}
	node := first.spawn(t, page[startNode])
	run(t, first.shell(t, page[waitHealthy]))
	first.spawn(t, page[startApp])
	run(t, first.shell(t, page[admitUsers]))
	say("1")

	run(t, first.shell(t, page[backUp]))
	first.awaitOutput(t, "baton status", "moment that can be restored")
	run(t, first.shell(t, page[rehearse]))
	say("2")
	rig.Must(t, node.Process.Signal(syscall.SIGTERM))
	rig.Must(t, node.Wait())

	first.state = t.TempDir()
	first.spawn(t, page[restoreAndStart])
	run(t, first.shell(t, page[waitHealthy]))
	say("3")

	words := strings.Fields(run(t, first.shell(t, page[prepareGrowth])))
	join := "export " + strings.Replace(page[joinCluster], "…", words[len(words)-1]+";", 1)
	for _, name := range []string{"n2", "n3"} {
		p.newMachine(t, name).spawn(t, join)
	}
	first.awaitOutput(t, "baton status", "survives the loss of 1")
	say("4")
}
