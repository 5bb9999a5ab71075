// Command failover writes to a session, kills the node that owns it, and reads the session again. Start `baton dev` first,
// and set the variables that it prints.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
)

var (
	addrs = flag.String("nodes", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420", "the addresses of one or more nodes")
	page  = flag.String("page", "http://127.0.0.1:7402", "the page of baton dev, which can kill a node")
)

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	nodes := strings.Split(*addrs, ",")

	client := must(baton.Dial(ctx, baton.ClientConfig{Addrs: nodes, PKI: os.Getenv("BATON_PKI")}))
	defer client.Close()
	cart := must(client.Open(ctx, baton.OpenOptions{TTL: 30 * time.Minute}))
	must(cart.Put(ctx, "item", []byte("tea")))

	owner := cart.Owner().Name
	kill(owner) // SIGKILL

	item := must(cart.Get(ctx, "item"))
	fmt.Printf("%s is dead, and %s has the %s\n", owner, cart.Owner().Name, item.Value)
}

func kill(node string) {
	resp := must(http.Post(*page+"/nodes/"+node+"/kill", "", nil))
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		log.Fatalf("the page of baton dev has not killed %s: %s", node, resp.Status)
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
