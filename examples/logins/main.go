// Command logins is a web server that keeps its users' logins in Baton, through github.com/alexedwards/scs.
// docs/guides/go-web-servers.md shows how to run it.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/backend"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:3000", "the address to listen on")
	flag.Parse()
	client, err := backend.New(backend.Config{Nodes: strings.Split(os.Getenv("BATON_NODES"), ","), Token: os.Getenv("BATON_TOKEN")})
	if err != nil {
		log.Fatalf("check BATON_NODES and BATON_TOKEN: %v", err)
	}
	secret := cmp.Or(os.Getenv("LOGIN_SECRET"), os.Getenv("BATON_TOKEN")) // without the first, a new token ends all logins
	log.Fatal(http.ListenAndServe(*addr, newSite(client, secret)))
}

func newSite(client *backend.Client, secret string) http.Handler {
	logins := scs.New()
	logins.Store = Store{Client: client, TTL: logins.Lifetime, Secret: secret}

	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		// A real site checks the user's password here.
		if err := logins.RenewToken(r.Context()); err != nil {
			logins.ErrorFunc(w, r, err)
			return
		}
		logins.Put(r.Context(), "user", r.FormValue("user"))
	})
	mux.HandleFunc("POST /logout", func(w http.ResponseWriter, r *http.Request) {
		if err := logins.Destroy(r.Context()); err != nil {
			logins.ErrorFunc(w, r, err)
		}
	})
	mux.HandleFunc("GET /me", func(w http.ResponseWriter, r *http.Request) {
		user := logins.GetString(r.Context(), "user")
		if user == "" {
			http.Error(w, "log in first", http.StatusUnauthorized)
			return
		}
		fmt.Fprintln(w, "hello,", user)
	})
	return http.NewCrossOriginProtection().Handler(logins.LoadAndSave(mux))
}
