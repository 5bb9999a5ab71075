package redis

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/gomodule/redigo/redis"

	"github.com/baton-cluster/baton/test/rig"
)

// app is an application that keeps its sessions in Redis.
type app struct {
	// check is a command that succeeds where the application can run; nil: everywhere.
	check []string
	// start serves HTTP at addr, with the sessions at redis.
	start func(t *testing.T, addr, redis string)
}

var apps = map[string]app{
	"express": {
		check: node,
		start: func(t *testing.T, addr, redis string) { background(t, "node", "apps/express.mjs", port(addr), redis) },
	},
	"django": {
		check: []string{"/usr/bin/python3", "-c", "import django_redis"},
		start: func(t *testing.T, addr, redis string) {
			background(t, "/usr/bin/python3", "apps/django_app.py", port(addr), redis)
		},
	},
	"php": {
		check: []string{"php", "-r", "exit(extension_loaded('redis') ? 0 : 1);"},
		start: func(t *testing.T, addr, redis string) {
			background(t, "php", "-d", "session.save_handler=redis", "-d", "session.save_path=tcp://"+redis,
				"-d", "redis.session.locking_enabled=1", "-S", addr, "apps/index.php")
		},
	},
	"scs": {start: startSCS},
}

// node is a check for Node.js and the packages of package.json.
var node = []string{
	"node",
	"--input-type=module",
	"-e",
	"for (const p of ['connect-redis', 'express', 'ioredis', 'rate-limit-redis', 'redis']) await import(p)",
}

// need skips a test where check fails: its runtime or a package is missing.
func need(t *testing.T, check []string) {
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

func startSCS(t *testing.T, addr, at string) {
	m := scs.New()
	m.Store = redisstore.New(&redis.Pool{MaxIdle: 10, Dial: func() (redis.Conn, error) { return redis.Dial("tcp", at) }})
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		user := m.GetString(r.Context(), "user")
		if user == "" {
			user = "anonymous"
		}
		fmt.Fprint(w, "hello ", user)
	})
	mux.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		_ = m.RenewToken(r.Context())
		m.Put(r.Context(), "user", "ada")
		fmt.Fprint(w, "in")
	})
	mux.HandleFunc("/write", func(w http.ResponseWriter, r *http.Request) {
		n := m.GetInt(r.Context(), "n") + 1
		m.Put(r.Context(), "n", n)
		fmt.Fprint(w, "n ", n)
	})
	mux.HandleFunc("/logout", func(w http.ResponseWriter, r *http.Request) {
		_ = m.Destroy(r.Context())
		fmt.Fprint(w, "out")
	})
	s := &http.Server{Addr: addr, Handler: m.LoadAndSave(mux)}
	go func() { _ = s.ListenAndServe() }()
	t.Cleanup(func() { _ = s.Close() })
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

// Users log in, read, write and log out, while nodes die. The agent beside the
// application hides that.
func TestMiddleware(t *testing.T) {
	c := startCluster(t)
	agent := c.agent()
	var users []*user
	for name, app := range apps {
		t.Run(name, func(t *testing.T) {
			need(t, app.check)
			u := newUser(t, app, c.nodes[0].redis)
			u.get("/", "hello anonymous")
			u.get("/login", "in")
			u.get("/", "hello ada")
			u.get("/write", "n 1")
			u.get("/write", "n 2")
			u.get("/logout", "out")
			u.get("/", "hello anonymous")
			u = newUser(c.TB.(*testing.T), app, agent) // it goes on when this part of the test is over
			u.get("/login", "in")
			users = append(users, u)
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
				u.get("/", "hello ada")
				u.get("/write", fmt.Sprint("n ", count))
			}
		}
	}
	t.Logf("%d users wrote %d times each", len(users), count)
}

func newUser(t *testing.T, app app, redis string) *user {
	t.Helper()
	site := rig.FreeAddr(t)
	app.start(t, site, redis)
	awaitPort(t, site)
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &user{t, http.Client{Jar: jar, Timeout: hang}, site}
}
