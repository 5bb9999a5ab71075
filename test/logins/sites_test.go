// Package logins runs one table of tests on the stores for scs, express-session and Django.
//
// Each library has a site with one handler. It runs the steps in its parameters "do", and responds with a [page]:
//
//	put NAME VALUE, delete NAME   change a field. The field "user" names the user
//	renew, logout, save           the library's calls for a new cookie that keeps the fields, a logout, and an early save
//	reload                        loads the login again as a socket would, also if it has ended
//	fill NAME BYTES               puts a value of that size
//	trysave, reject               a save whose failure is ignored, and the status 401
//	remember                      lets the login last a year
//	stream                        begins the response, if the library can do that within a handler
//	wait GATE                     waits for the test
//	watch                         responds when the login has ended, as an event stream would. Watching counts such requests
//	cart COUNT                    puts the field "cart", which has as many types as the library's store keeps
//	import [live]                 copies the logins of a control site to Baton, and sets Imported
//	moveback [apply], clear       take a control site back from Baton. The former sets Moved
//	list USER, end USER ID, endall USER, endothers USER
package logins

import (
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"
	"github.com/alexedwards/scs/v2/memstore"

	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
	"github.com/baton-cluster/baton/test/rig"
)

// settings reach the other sites as JSON in the variable SITE.
type settings struct {
	Addr, Gates string
	Nodes       []string
	Token, Site string
	Independent []string
	// Idle and Lifetime are the timeouts in seconds. With an idle timeout, each response has the cookie.
	Idle, Lifetime  int
	IsBrowserCookie bool // the cookie of Express has no maxAge, which each login would keep for itself
	IsControl       bool // the site uses its library's own store
	// Redis is the address of the server that has a control site's logins, and Database is a file of SQLite for those of Django.
	// Without both, they are in memory. With both, Django uses cached_db.
	Redis, Database string
	UsesDjangoRedis bool // in place of Django's own cache for Redis
}

type page struct {
	// Fields shows each value that is no string with its types.
	Fields             map[string]string
	Logins             []listedLogin
	Watching, Imported int
	Moved              moved
}

type moved struct{ Kept, Deleted, Lost int }

type listedLogin struct {
	ID, Device string
	IsCurrent  bool
}

// availableLibraries returns the function that starts each library's site.
func availableLibraries() map[string]func(*testing.T, settings) {
	libraries := map[string]func(*testing.T, settings){"scs": startSCS}
	for _, l := range []struct{ name, program, file, needs string }{
		{"express", "node", "../../sdk/typescript/test/express-site.js", "../../sdk/typescript/dist/express.js"},
		{"django", "../../bin/python-env/bin/python", "../../sdk/python/tests/django_site.py", "../../bin/python-env/tools"},
	} {
		_, programErr := exec.LookPath(l.program)
		_, buildErr := os.Stat(l.needs)
		if err := cmp.Or(programErr, buildErr); err != nil {
			fmt.Printf("SKIPPED: the store for %s: %v\n", l.name, err)
			continue
		}
		libraries[l.name] = func(t *testing.T, s settings) { startProgram(t, s, l.program, l.file) }
	}
	return libraries
}

// startProgram runs a site that ends with its standard input.
func startProgram(t *testing.T, s settings, program, file string) {
	text, _ := json.Marshal(s)
	cmd := exec.Command(program, file)
	cmd.Env = append(os.Environ(), "SITE="+string(text), "PYTHONPATH=../../sdk/python/src")
	cmd.Stderr = t.Output()
	input, err := cmd.StdinPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() {
		input.Close()
		rig.Must(t, cmd.Wait())
	})
}

// sitesInProcess has the http.Handler of each site with scs, by its address.
var sitesInProcess sync.Map

type scsSite struct {
	*scs.SessionManager
	store    *scsstore.Store
	gates    string
	watching atomic.Int64
}

// formerStore tells how long it keeps each login, as Redis does.
type formerStore struct {
	*memstore.MemStore
	expiries sync.Map
}

func (s *formerStore) Commit(token string, data []byte, expiry time.Time) error {
	s.expiries.Store(token, expiry)
	return s.MemStore.Commit(token, data, expiry)
}

func (s *formerStore) timeLeft(_ context.Context, token string) (time.Duration, error) {
	expiry, _ := s.expiries.Load(token)
	return time.Until(expiry.(time.Time)), nil
}

type cart struct {
	Items  map[int16]uint8
	Others []any
}

func init() { gob.Register(cart{}) }

func userOf(values map[string]any) string {
	user, _ := values["user"].(string)
	return user
}

func startSCS(t *testing.T, s settings) {
	site := &scsSite{SessionManager: scs.New(), gates: s.Gates}
	site.IdleTimeout = time.Duration(s.Idle) * time.Second
	site.Lifetime = time.Duration(s.Lifetime) * time.Second
	site.ErrorFunc = func(w http.ResponseWriter, _ *http.Request, err error) { http.Error(w, err.Error(), 500) }
	client, err := backend.New(backend.Config{Nodes: s.Nodes, Token: s.Token})
	rig.Must(t, err)
	t.Cleanup(client.Close)
	manager := site.SessionManager
	if s.IsControl { // Baton's store then serves only the import
		manager = new(*manager)
		site.Store = &formerStore{MemStore: memstore.New()}
		site.HashTokenInStore = true
	}
	site.store, err = scsstore.New(manager, scsstore.Config{Client: client, Site: s.Site, User: userOf, Independent: s.Independent})
	rig.Must(t, err)
	server := &http.Server{Handler: site.store.LoadAndSave(site)}
	if s.IsControl {
		server.Handler = site.LoadAndSave(site)
	}
	sitesInProcess.Store(s.Addr, server.Handler)
	t.Cleanup(func() { sitesInProcess.Delete(s.Addr) })
	listener, err := net.Listen("tcp", s.Addr)
	rig.Must(t, err)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

func (s *scsSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, p := r.Context(), page{Fields: map[string]string{}, Watching: int(s.watching.Load())}
	for _, step := range r.URL.Query()["do"] {
		if err := s.run(ctx, w, &p, strings.Split(step, " ")); err != nil {
			s.ErrorFunc(w, r, err)
			return
		}
	}
	for _, name := range s.Keys(ctx) {
		if p.Fields[name] = s.GetString(ctx, name); name == "cart" && p.Fields[name] == "" {
			p.Fields[name] = fmt.Sprintf("%#v", s.Get(ctx, name))
		}
	}
	json.NewEncoder(w).Encode(p)
}

func (s *scsSite) run(ctx context.Context, w http.ResponseWriter, p *page, step []string) (err error) {
	switch step[0] {
	case "put":
		s.Put(ctx, step[1], step[2])
	case "fill":
		size, _ := strconv.Atoi(step[2])
		s.Put(ctx, step[1], strings.Repeat("x", size))
	case "trysave":
		_, _, _ = s.Commit(ctx)
	case "reject":
		w.WriteHeader(http.StatusUnauthorized)
	case "delete":
		s.Remove(ctx, step[1])
	case "renew":
		return s.RenewToken(ctx)
	case "logout":
		return s.Destroy(ctx)
	case "crash":
		panic(http.ErrAbortHandler)
	case "save":
		_, _, err = s.Commit(ctx)
	case "remember":
		s.SetDeadline(ctx, time.Now().AddDate(1, 0, 0))
	case "stream":
		w.(http.Flusher).Flush()
	case "reload":
		_, err = s.store.Load(context.Background(), s.store.Token(ctx))
	case "wait":
		_, err = http.Head(s.gates + step[1])
	case "watch":
		watched, stop := s.store.Watch(ctx)
		defer stop()
		s.watching.Add(1)
		<-watched.Done()
		s.watching.Add(-1)
	case "cart":
		count, _ := strconv.Atoi(step[1])
		s.Put(ctx, "cart", cart{map[int16]uint8{17: uint8(count)}, []any{int64(1), 1.0, []byte("1")}})
	case "import":
		source := scsstore.Source{Manager: s.SessionManager, TimeLeft: s.Store.(*formerStore).timeLeft, Live: len(step) > 1}
		p.Imported, err = s.store.Import(ctx, source)
	case "moveback":
		options := scsstore.MoveBackOptions{Apply: len(step) > 1, BatonIsCurrent: true, Exclusive: true}
		report, err := s.store.MoveBack(ctx, scsstore.Source{Manager: s.SessionManager}, options)
		p.Moved = moved{report.Kept, report.Deleted, report.Lost}
		return err
	case "clear":
		_, err = scsstore.ClearFormer(ctx, scsstore.Source{Manager: s.SessionManager}, scsstore.Scope{Exclusive: true})
	case "list":
		logins, err := s.store.List(ctx, step[1])
		for _, l := range logins {
			p.Logins = append(p.Logins, listedLogin{l.ID, fmt.Sprint(l.Values["device"]), l.IsCurrent})
		}
		return err
	case "end":
		return s.store.End(ctx, step[1], step[2])
	case "endall":
		return s.store.EndAll(ctx, step[1])
	case "endothers":
		return s.store.EndOthers(ctx, step[1])
	}
	return err
}
