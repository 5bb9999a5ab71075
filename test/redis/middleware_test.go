package redis

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/alexedwards/scs/goredisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/redis/go-redis/v9"

	"github.com/baton-cluster/baton/test/rig"
)

// app is an application that keeps its sessions in Redis, with the lines of its section in the guide. Its page / shows the user
// and a number. /login, /write and /logout change them with the usual library for logins, and redirect there. /login takes the
// parameter user. /write takes the parameter gate, a URL that it fetches after it has loaded the session.
type app struct {
	// check is a command that succeeds where the application can run; nil: everywhere.
	check []string
	start func(*testing.T, site)
}

// site describes one run of an app.
type site struct {
	addr, redis string
	ttl         int      // of an idle session, in seconds
	blocks      []string // the guide's code, with that address and TTL
}

// script returns the start of an app that takes its port, its TTL and the guide's code as arguments.
func script(command ...string) func(*testing.T, site) {
	return func(t *testing.T, s site) {
		env := []string{"REDIS_URL=redis://" + s.redis}
		background(t, "env", slices.Concat(env, command, []string{port(s.addr), fmt.Sprint(s.ttl)}, s.blocks)...)
	}
}

// apps are named as their sections.
var apps = map[string]app{
	"Express": {node, script("node", "apps/express.mjs")},
	"Fastify": {node, script("node", "apps/fastify.mjs")},
	"Hono":    {node, script("node", "apps/hono.mjs")},
	"Django":  {[]string{"/usr/bin/python3", "-c", "import django_redis"}, script("/usr/bin/python3", "apps/django_app.py")},
	"Rails": {
		words("ruby -rrails -rredis -rwarden -rwebrick -e 0"),
		script("RAILS_ENV=production", "SECRET_KEY_BASE=s", "ruby", "apps/rails.rb"),
	},
	"PHP":     {words("php --ri redis"), startPHP},
	"Laravel": {[]string{"php", "-r", "require 'Illuminate/autoload.php';"}, startLaravel},
	"Go":      {nil, startSCS},
}

func startPHP(t *testing.T, s site) {
	ini := filepath.Join(t.TempDir(), "php.ini")
	rig.Must(t, os.WriteFile(ini, []byte(s.blocks[0]), 0o600))
	background(t, "php", "-c", ini, "-d", fmt.Sprint("session.gc_maxlifetime=", s.ttl), "-S", s.addr, "apps/index.php")
}

func startLaravel(t *testing.T, s site) {
	background(
		t,
		"env",
		"CONNECTION="+s.blocks[0],
		"DOTENV="+s.blocks[1],
		fmt.Sprint("TTL=", s.ttl),
		"php",
		"-S",
		s.addr,
		"apps/laravel.php",
	)
}

// guideSections returns the sections of the guide that have code, by their titles.
func guideSections(t *testing.T) map[string]string {
	page, err := os.ReadFile("../../docs/guides/redis-frameworks.md")
	rig.Must(t, err)
	sections := map[string]string{}
	for section := range strings.SplitSeq(string(page), "\n## ") {
		if title, text, _ := strings.Cut(section, "\n"); codeBlock.MatchString(text) {
			sections[title] = text
		}
	}
	return sections
}

var (
	codeBlock     = regexp.MustCompile("(?s)```\\w+\n(.*?)\n```")
	importPattern = regexp.MustCompile("mport `'(.*?)'`")
)

// node is a check for Node.js and the packages of package.json.
var node = []string{
	"node",
	"--input-type=module",
	"-e",
	"for (const p of ['connect-redis', 'express', 'ioredis', 'rate-limit-redis', 'redis']) await import(p)",
}

// need skips a test where check fails: its runtime or a package is missing.
func need(t testing.TB, check []string) {
	t.Helper()
	if len(check) == 0 {
		return
	}
	if out, err := exec.Command(check[0], check[1:]...).CombinedOutput(); err != nil {
		last := out[bytes.LastIndexByte(bytes.TrimSpace(out), '\n')+1:]
		t.Skipf("not tested here, as %q fails: %v %s; test/redis/setup.sh installs what it needs", check, err, bytes.TrimSpace(last))
	}
}

func port(addr string) string {
	_, p, _ := net.SplitHostPort(addr)
	return p
}

func startSCS(t *testing.T, s site) {
	sessions := scs.New()
	sessions.IdleTimeout = time.Duration(s.ttl) * time.Second
	sessions.Store = goredisstore.New(redis.NewClient(&redis.Options{Addr: s.redis}))
	source, _ := os.ReadFile("middleware_test.go")
	if !strings.Contains(string(source), strings.Replace(s.blocks[0], strconv.Quote(s.redis), "s.redis", 1)) {
		t.Error("the guide has another line than this test")
	}
	server := &http.Server{Addr: s.addr, Handler: sessions.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		switch r.URL.Path {
		case "/login":
			_ = sessions.RenewToken(ctx)
			sessions.Put(ctx, "user", cmp.Or(r.FormValue("user"), "ada"))
		case "/write":
			if gate := r.FormValue("gate"); gate != "" {
				_, _ = http.Head(gate)
			}
			sessions.Put(ctx, "n", sessions.GetInt(ctx, "n")+1)
		case "/logout":
			_ = sessions.Destroy(ctx)
		default:
			fmt.Fprint(w, cmp.Or(sessions.GetString(ctx, "user"), "nobody"), " ", sessions.GetInt(ctx, "n"))
			return
		}
		http.Redirect(w, r, "/", http.StatusFound)
	}))}
	go func() { _ = server.ListenAndServe() }()
	t.Cleanup(func() { _ = server.Close() })
}

// user is one browser.
type user struct {
	*testing.T
	http.Client
	site string
}

func (u *user) get(path, want string) {
	u.Helper()
	resp, err := u.Get("http://" + u.site + path)
	if err != nil {
		u.Fatalf("%s: %v", path, err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if string(body) != want || resp.StatusCode != http.StatusOK {
		u.Fatalf("%s answers %d %q, want %q", path, resp.StatusCode, body, want)
	}
}

func awaitPort(t testing.TB, addr string) {
	t.Helper()
	for begun := time.Now(); time.Since(begun) < hang; time.Sleep(50 * time.Millisecond) {
		if c, err := net.Dial("tcp", addr); err == nil {
			_ = c.Close()
			return
		}
	}
	t.Fatalf("nothing listens at %s", addr)
}

// A user who only reads outlasts one who is idle, and can then write and log out.
func TestGuide(t *testing.T) {
	const ttl = 6
	c := startCluster(t)
	for name, section := range guideSections(t) {
		t.Run(name, func(t *testing.T) {
			need(t, apps[name].check)
			keys := dialPlain(t, c.nodes[0].redis)
			keys.exchange(times(1, "FLUSHALL"))
			list := "KEYS *"
			if pattern := importPattern.FindStringSubmatch(section); pattern != nil {
				list = "KEYS " + pattern[1]
			}
			addr := startSite(t, name, c.nodes[0].redis, ttl)
			active, idle := logIn(t, addr), logIn(t, addr)
			rig.Eventually(t, "only the active session is left", func() bool {
				active.get("/", "ada 0")
				return len(keys.exchange(times(1, list))[0].items) == 1
			})
			idle.get("/", "nobody 0")
			active.get("/write", "ada 1")
			active.get("/", "ada 1")
			active.get("/logout", "nobody 0")
		})
	}
	if st, err := c.local.Status(t.Context()); err != nil || strings.Contains(fmt.Sprint(st.Advice()), "refused") {
		t.Errorf("status says %q, %v", st.Advice(), err)
	}
}

// A write of Ada ends after her logout, or after Bob has logged in with her browser. She must not be logged in afterwards, unless
// the guide says so.
func TestSlowWrite(t *testing.T) {
	const warning = "a slow request can undo a logout or a change of user"
	c := startCluster(t)
	for name, section := range guideSections(t) {
		t.Run(name, func(t *testing.T) {
			need(t, apps[name].check)
			addr, other := startSite(t, name, c.nodes[0].redis, 3600), startSite(t, name, c.nodes[1].redis, 3600)
			for _, path := range []string{"/logout", "/login?user=bob"} {
				ada := logIn(t, addr)
				ada.overtakeWrite(other, path, name == "PHP")
				page := ada.fetch(addr, "/")
				if isWarned := strings.Contains(section, warning); strings.HasPrefix(page, "ada") != isWarned {
					t.Errorf("after %s the page shows %q, and the guide has a warning: %t", path, page, isWarned)
				}
			}
		})
	}
}

// fetch returns the body of the last response, whatever its status.
func (u *user) fetch(site, path string) string {
	resp, err := u.Get("http://" + site + path)
	if err != nil {
		u.Errorf("%s: %v", path, err)
		return ""
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

// overtakeWrite fetches a path while a write at another web server has loaded the session. If the library locks its sessions,
// the write cannot wait for that response.
func (u *user) overtakeWrite(other, path string, isLocking bool) {
	var overtaking sync.WaitGroup
	defer overtaking.Wait()
	gate := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		overtaking.Go(func() { u.fetch(u.site, path) })
		if !isLocking {
			overtaking.Wait()
		}
	}))
	defer gate.Close()
	u.fetch(other, "/write?gate="+url.QueryEscape(gate.URL))
}

func TestLateWriteOfDjangoUndoesNoLogout(t *testing.T) {
	need(t, apps["Django"].check)
	addr := startSite(t, "Django", startCluster(t).nodes[0].redis, 3600)
	ada := logIn(t, addr)
	resp, err := ada.Get("http://" + addr + "/late-write")
	rig.Must(t, err)
	rig.Must(t, resp.Body.Close())
	ada.get("/", "nobody 0")
}

func TestUnreadableSessionOfDjangoLocksNobodyOut(t *testing.T) {
	need(t, apps["Django"].check)
	addr := startSite(t, "Django", startCluster(t).nodes[0].redis, 3600)
	ada := logIn(t, addr)
	ada.get("/spoil", "nobody 0")
	ada.get("/login", "ada 0")
	ada.Jar.SetCookies(&url.URL{Scheme: "http", Host: addr}, []*http.Cookie{{Name: "sessionid", Value: strings.Repeat("a", 1500)}})
	ada.get("/", "nobody 0")
}

// Users read and write while nodes die. The agent beside the application hides that.
func TestMiddleware(t *testing.T) {
	c := startCluster(t)
	agent := c.agent()
	var users []*user
	for name, app := range apps {
		t.Run(name, func(part *testing.T) {
			need(part, app.check)
			users = append(users, logIn(t, startSite(t, name, agent, 3600)))
		})
	}
	count := 0
	for _, n := range c.nodes {
		killed := make(chan struct{})
		go func() {
			defer close(killed)
			c.restart(n, syscall.SIGKILL)
		}()
		for over := false; !over; {
			select {
			case <-killed:
				over = true
			default:
			}
			count++
			for _, u := range users {
				u.get("/write", fmt.Sprint("ada ", count))
			}
		}
	}
	t.Logf("%d users wrote %d times each", len(users), count)
}

// Each user loads a page during an outage that outlasts the wait of the agent. That page may fail, but must not end her login.
func TestOutageLogsNobodyOut(t *testing.T) {
	c := startCluster(t)
	agent := c.agent()
	users := map[string]*user{}
	for name, app := range apps {
		t.Run(name, func(part *testing.T) {
			need(part, app.check)
			users[name] = logIn(t, startSite(t, name, agent, 3600))
		})
	}
	for _, n := range c.nodes {
		n.Process.Kill()
	}
	var pages sync.WaitGroup
	for name, u := range users {
		pages.Go(func() {
			browser := http.Client{Jar: u.Jar, Timeout: 70 * time.Second} // some libraries retry after the agent's error
			resp, err := browser.Get("http://" + u.site + "/")
			if err != nil {
				return
			}
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); resp.StatusCode == http.StatusOK && strings.Contains(string(body), "nobody") {
				t.Errorf("%s takes its user for a guest", name)
			}
		})
	}
	pages.Wait()
	c.run()
	for name, u := range users {
		t.Run(name+" afterwards", func(t *testing.T) {
			u.T = t
			u.get("/", "ada 0")
		})
	}
}

// startSite starts an app, and returns its address.
func startSite(t *testing.T, name, redis string, ttl int) string {
	t.Helper()
	s := site{addr: rig.FreeAddr(t), redis: redis, ttl: ttl}
	adapt := strings.NewReplacer(
		"127.0.0.1:6380", redis, "?auth=PASSWORD", "", "/* as before */", "...before", "1800", fmt.Sprint(ttl), "1.hour", fmt.Sprint(ttl),
	)
	for _, block := range codeBlock.FindAllStringSubmatch(guideSections(t)[name], -1) {
		s.blocks = append(s.blocks, adapt.Replace(block[1]))
	}
	apps[name].start(t, s)
	awaitPort(t, s.addr)
	return s.addr
}

func logIn(t *testing.T, site string) *user {
	t.Helper()
	jar, err := cookiejar.New(nil)
	rig.Must(t, err)
	u := &user{t, http.Client{Jar: jar, Timeout: hang}, site}
	u.get("/login", "ada 0")
	return u
}
