package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// user is a person without a clone, with a home and a module cache of her own.
type user struct {
	t     *testing.T
	dir   string
	setup string // the commands with which each of her scripts begins
}

// newUser gives a user the files of the release, and a Git server with the last commit but no tags.
func newUser(t *testing.T) *user {
	if dist == "" {
		t.Skip("run make test-install")
	}
	u := &user{t: t, dir: t.TempDir()}
	root, err := filepath.Abs("../..")
	rig.Must(t, err)
	shell(t, `cd `+u.dir+`; git clone -q --bare --no-tags `+root+` baton.git
		cp -R `+root+`/test/install/testdata/sites .; cp $BATON_DIST/baton-*.t*gz $BATON_DIST/*.whl .`)
	// The machine's own module cache serves the dependencies, but must not get a version of Baton that was never released.
	proxy := strings.TrimSpace(shell(t, `echo "file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"`))
	u.setup = `cd ` + u.dir + `
		export URL=file://$PWD/baton.git GIT_CONFIG_GLOBAL=$PWD/gitconfig GOBIN=$PWD/bin PATH=$PWD/bin:$PATH
		export GOMODCACHE=$PWD/modules GOPROXY=` + proxy + ` GOFLAGS='-trimpath -modcacherw' CGO_ENABLED=0
		`
	return u
}

func (u *user) run(lines ...string) string {
	u.t.Helper()
	return strings.TrimSpace(shell(u.t, u.setup+strings.Join(lines, "\n")))
}

// logIn runs a site twice beside a node of the installed program. The second process must know the login of the first.
func (u *user) logIn(site string) {
	u.t.Helper()
	if got := u.run(`baton test -q -- sh -ec 'cookie=$(` + site + `); ` + site + ` "$cookie"'`); got != "ada" {
		u.t.Errorf("%s finds the user %q", site, got)
	}
}

// documented returns the line of the page on installing that begins with prefix.
func documented(t *testing.T, prefix string) string {
	page, err := os.ReadFile("../../docs/operations/install.md")
	rig.Must(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, prefix) {
			return line
		}
	}
	t.Fatalf("the page has no line that begins with %q", prefix)
	return ""
}

// TestInstallLines follows docs/operations/install.md, and runs a login through each store that it has installed.
func TestInstallLines(t *testing.T) {
	t.Run("from Git", func(t *testing.T) {
		u := newUser(t)
		u.setup += documented(t, "git config") + documented(t, "export GOPRIVATE")
		u.installGo(releaseVersion(t) + "+dev." + u.run("git -C baton.git rev-parse HEAD")[:8])
		u.installPython(documented(t, "pip install 'baton-client @ git"))
	})
	t.Run("from a release", func(t *testing.T) {
		u := newUser(t)
		u.run("rm -rf baton.git", documented(t, "tar -xf"))
		u.setup += documented(t, "export GOPROXY")
		u.installGo(releaseVersion(t))
		u.installPython(documented(t, "pip install ./"))
		u.installNode()
	})
}

func releaseVersion(t *testing.T) string {
	metadata, err := os.ReadFile(filepath.Join(dist, "metadata.json"))
	rig.Must(t, err)
	return decode[struct{ Version string }](t, string(metadata)).Version
}

// installGo installs the program, which must have the given version, and the Go client.
func (u *user) installGo(version string) {
	u.run(documented(u.t, "CGO_ENABLED=0 go install"))
	if got := decode[struct{ Version string }](u.t, u.run("baton version --json")).Version; got != version {
		u.t.Errorf("the program has the version %s, want %s", got, version)
	}
	u.run("mkdir go; cd go; cp ../sites/scs.go.txt main.go; go mod init example.com/site",
		documented(u.t, "go get"), "go mod tidy; go build")
	if mod := u.run("cat go/go.mod"); strings.Contains(mod, "replace") || strings.Contains(mod, "exclude") {
		u.t.Errorf("go.mod is %s", mod)
	}
	u.logIn("go/site")
}

// installPython takes Django and the package's dependencies from the environment of the Python tests, so it needs no index.
func (u *user) installPython(line string) {
	u.run("$BATON_DIST/../bin/python-env/bin/python -m venv --system-site-packages --without-pip venv",
		`pip() { venv/bin/python -m pip "$@" --no-index --no-build-isolation --no-deps --ignore-installed; }`, line)
	if file := u.run("venv/bin/python -c 'import baton; print(baton.__file__)'"); !strings.HasPrefix(file, u.dir) {
		u.t.Errorf("Python imports %s", file)
	}
	u.logIn("venv/bin/python sites/django_site.py")
}

// installNode moves the project after the installation, and installs it again as a colleague does.
func (u *user) installNode() {
	u.run("mkdir first; mv baton-sdk-*.tgz sites/express.mjs first; cd first; echo {} >package.json",
		documented(u.t, "npm install"), "npm install express express-session",
		"rm -r node_modules; cd ..; mv first node; cd node; npm ci")
	u.logIn("node node/express.mjs")
}

// TestProjectSurvivesANewFolder: a Go project of "baton new" can update to a Baton that has another top-level folder.
func TestProjectSurvivesANewFolder(t *testing.T) {
	u := newUser(t)
	u.run(`git clone -q baton.git clone; $BATON_DIST/baton_linux_*/baton new room --lang go --clone clone
		cd clone; mkdir novel
		printf 'package novel\nimport _ "embed"\n//go:embed text\nvar Text string\n' >novel/novel.go; echo text >novel/text
		printf 'package cli\nimport _ "github.com/baton-cluster/baton/novel"\n' >cli/novel.go
		echo secret >pki/ca.key
		make -s -C ../room update-baton CLONE=$PWD
		cd ../room; rm -rf ../clone; make -s test`)
	if _, err := os.Stat(filepath.Join(u.dir, "room/third_party/baton/pki/ca.key")); err == nil {
		t.Error("the project has a file of the clone that is no source")
	}
}
