// Command web serves two pages whose servers can be deployed while people use them: an
// answer that is written word by word, as language models do, and a drawing that several
// people share. It runs three nodes in one process.
//
//	web [HOST]
//
// HOST is the address that browsers reach this machine by, for phones in the same
// network; the default is 127.0.0.1.
package main

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
)

//go:embed *.html page.css
var pages embed.FS

// cluster is three nodes on one machine.
type cluster struct {
	host, dir  string
	user, mgmt []string

	mu    sync.Mutex // held while a node is opened or restarted
	nodes []*server.Node
}

func main() {
	host := "127.0.0.1"
	if len(os.Args) > 1 {
		host = os.Args[1]
	}
	dir, err := os.MkdirTemp("", "baton-web-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	c := &cluster{host: host, dir: dir, nodes: make([]*server.Node, 3)}
	if err := c.run(context.Background()); err != nil {
		_ = os.RemoveAll(dir)
		log.Fatal(err)
	}
}

func (c *cluster) run(ctx context.Context) error {
	certs := filepath.Join(c.dir, "pki")
	if err := pki.Init(certs); err != nil {
		return err
	}
	for i := range c.nodes {
		if err := pki.Issue(certs, nodeName(i), []string{c.host}); err != nil {
			return err
		}
		c.user = append(c.user, fmt.Sprintf("%s:%d", c.host, 7500+10*i))
		c.mgmt = append(c.mgmt, fmt.Sprintf("%s:%d", c.host, 7501+10*i))
	}
	faults := make(chan error, len(c.nodes))
	for i := range c.nodes {
		go func() { faults <- c.openNode(ctx, i) }()
	}
	for range c.nodes {
		if err := <-faults; err != nil {
			return err
		}
	}
	ticket, err := c.openBoard(ctx, certs)
	if err != nil {
		return err
	}
	http.Handle("GET /", http.FileServerFS(pages))
	http.Handle("GET /baton.js", http.RedirectHandler(c.urls()[0]+"/baton.js", http.StatusFound))
	http.HandleFunc("GET /nodes", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(c.urls()) })
	// All visitors may draw. An application with users checks them here.
	http.HandleFunc("GET /ticket", func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, ticket) })
	http.HandleFunc("POST /deploy", func(w http.ResponseWriter, r *http.Request) {
		if err := c.rollingRestart(context.WithoutCancel(r.Context())); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	addr := net.JoinHostPort(c.host, "7540")
	fmt.Printf("Open http://%s\n", addr)
	site := http.NewServeMux() // for our own names only: a stranger's name may resolve to this address
	for host := range map[string]bool{c.host: true, "localhost": true} {
		site.Handle(host+"/", http.DefaultServeMux)
	}
	srv := http.Server{Addr: addr, Handler: http.NewCrossOriginProtection().Handler(site), ReadHeaderTimeout: 5 * time.Second}
	return srv.ListenAndServe()
}

// newMux has the methods of both pages.
func newMux() *server.Mux {
	mux := server.NewMux()
	registerAnswers(mux)
	registerWhiteboard(mux)
	return mux
}

// urls returns the addresses of the nodes for pages.
func (c *cluster) urls() []string {
	var all []string
	for _, addr := range c.user {
		all = append(all, "http://"+addr)
	}
	return all
}

func nodeName(i int) string { return fmt.Sprintf("n%d", i+1) }

func (c *cluster) openNode(ctx context.Context, i int) (err error) {
	c.nodes[i], err = server.Open(ctx, server.Config{
		Name: nodeName(i), Data: filepath.Join(c.dir, nodeName(i)), PKI: filepath.Join(c.dir, "pki"), UserAddr: c.user[i], MgmtAddr: c.mgmt[i],
		Join: c.mgmt, Expect: len(c.nodes), Profile: "local", Mux: newMux(), Authorize: server.Anyone, Web: &server.Web{},
	})
	return err
}

// rollingRestart restarts all nodes in turn, as for a new version.
func (c *cluster) rollingRestart(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, n := range c.nodes {
		if err := n.Shutdown(ctx); err != nil {
			return err
		}
		if err := c.openNode(ctx, i); err != nil {
			return err
		}
	}
	return nil
}
