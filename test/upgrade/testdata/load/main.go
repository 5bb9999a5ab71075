// Command load has the Go clients of TestUpgrade, which builds it with the former release. It serves HTTP at the address
// in its argument: a site with the store for scs, and counters in sessions that it reaches over QUIC.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	mux := http.NewServeMux()
	mux.Handle("/{$}", newSite())
	mux.Handle("/quic/{id}", newCounters())
	log.Fatal(http.ListenAndServe(os.Args[1], mux))
}

// newSite returns a site like those of test/logins, which knows only the step "put".
func newSite() http.Handler {
	client := must(backend.New(backend.Config{Nodes: strings.Split(os.Getenv("BATON_NODES"), ","), Token: os.Getenv("BATON_TOKEN")}))
	logins := scs.New()
	logins.ErrorFunc = func(w http.ResponseWriter, _ *http.Request, err error) {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
	store := must(scsstore.New(logins, scsstore.Config{Client: client, Site: "scs", User: func(values map[string]any) string {
		user, _ := values["user"].(string)
		return user
	}}))
	return store.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, step := range r.URL.Query()["do"] {
			words := strings.Fields(step)
			logins.Put(r.Context(), words[1], words[2])
		}
		fields := map[string]string{}
		for _, name := range logins.Keys(r.Context()) {
			fields[name] = logins.GetString(r.Context(), name)
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"fields": fields})
	}))
}

// newCounters returns a handler that increments a session's counter. The requests for one id must not overlap.
func newCounters() http.HandlerFunc {
	ctx := context.Background()
	client := must(baton.Dial(ctx, baton.ClientConfig{Addrs: strings.Split(os.Getenv("USER_ADDRS"), ","), PKI: os.Getenv("BATON_PKI")}))
	var sessions sync.Map
	return func(w http.ResponseWriter, r *http.Request) {
		id := "quic-" + r.PathValue("id")
		s, isOpen := sessions.Load(id)
		if !isOpen {
			s = must(client.Open(ctx, baton.OpenOptions{ID: id}))
			sessions.Store(id, s)
		}
		n, _, err := s.(*baton.Session).Incr(ctx, "n", 1)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, n)
	}
}
