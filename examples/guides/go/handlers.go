// The code of docs/guides/handlers.md.

package guides

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// Item is what a user puts into her cart.
type Item struct {
	SKU   string `json:"sku"`
	Cents int    `json:"cents"`
}

// The methods, which handlers and clients share.
var (
	Add         = baton.Method[Item, int64]("add")
	Total       = baton.Method[struct{}, int]("total")
	Refund      = baton.Method[struct{}, bool]("refund")
	AddNote     = baton.Method[string, int64]("addNote")
	Wish        = baton.Method[Item, struct{}]("wish")
	LatestNotes = baton.Method[int64, handlers.ListPage[string]]("latestNotes")
	Store       = baton.Method[int, struct{}]("store")
	Rename      = baton.Method[string, struct{}]("rename")
)

// The state of a cart.
var (
	cents   = handlers.Key[int]("cents")
	receipt = handlers.Key[string]("receipt")
	items   = handlers.List[Item]("items")
	notes   = handlers.List[string]("notes") // numbered from 1
	wishes  = handlers.Map[Item]("wishes")   // ordered by key
)

// NewMux returns the cart, with the handlers that the other pages add to it. Pass the result to cli.Main.
func NewMux(bank Bank) *handlers.Mux {
	mux := handlers.NewMux()
	HandleCart(mux)
	HandleRefund(mux)
	HandleCollections(mux)
	HandleLifetime(mux)
	HandleListing(mux)
	HandleAbandonment(mux)
	HandlePayment(mux, bank)
	HandleFailures(mux)
	HandleMembers(mux)
	HandleSignals(mux)
	HandleGuests(mux)
	HandleBan(mux)
	return mux
}

// HandleCart adds a call and a query.
func HandleCart(mux *handlers.Mux) {
	handlers.Handle(mux, Add, func(tx *handlers.Tx, item Item) (int64, error) {
		if _, paid := tx.Get("receipt"); paid {
			return 0, baton.AppError("paid", "the cart is closed")
		}
		if _, err := cents.Update(tx, func(sum int) int { return sum + item.Cents }); err != nil {
			return 0, err
		}
		return items.Append(tx, item)
	})
	handlers.HandleRead(mux, Total, func(v *handlers.View, _ struct{}) (int, error) {
		return cents.Get(v)
	})
}

// Errors and internal handlers

// AddTea is a client that tells the handler's refusal from other errors.
func AddTea(ctx context.Context, session *baton.Session, showReceipt func()) error {
	_, err := Add.Call(ctx, session, Item{SKU: "tea", Cents: 350})
	if baton.AppCode(err) == "paid" {
		showReceipt()
		return nil
	}
	return err
}

// HandleRefund adds a call that users cannot make.
func HandleRefund(mux *handlers.Mux) {
	handlers.HandleInternal(mux, Refund, func(tx *handlers.Tx, _ struct{}) (bool, error) {
		return receipt.Delete(tx), nil
	})
}

// Collections

// HandleCollections writes a list and a map, and reads a page of the list.
func HandleCollections(mux *handlers.Mux) {
	handlers.Handle(mux, AddNote, func(tx *handlers.Tx, text string) (int64, error) {
		return notes.Append(tx, text)
	})
	handlers.Handle(mux, Wish, func(tx *handlers.Tx, item Item) (struct{}, error) {
		return struct{}{}, wishes.Set(tx, item.SKU, item)
	})
	handlers.HandleRead(mux, LatestNotes, func(v *handlers.View, before int64) (handlers.ListPage[string], error) {
		return notes.Read(v, handlers.Span{Before: before, Limit: 50, Reverse: true})
	})
}

// AppendAndTrim adds a note, and keeps only the last 1,000.
func AppendAndTrim(tx *handlers.Tx, text string) error {
	n, err := notes.Append(tx, text)
	if err == nil {
		_, err = notes.Trim(tx, n-1000)
	}
	return err
}

// Create, expire and close sessions

// HandleLifetime acts when a session begins, and before it expires.
func HandleLifetime(mux *handlers.Mux) {
	mux.HandleType("note:", handlers.SessionType{
		TTL:      24 * time.Hour, // or baton.TTLNever
		OnCreate: func(tx *handlers.Tx) error { return tx.Put("author", []byte(tx.Identity().Name)) },
	})
	mux.OnExpiry(func(tx *handlers.Tx) error {
		sum, err := cents.Get(tx)
		if err != nil {
			return err
		}
		return Store.Send(tx, "archive:main", sum)
	})
}

// CreateAndClose is a client. The handler of "destroy" is in users.go.
func CreateAndClose(ctx context.Context, client *baton.Client) error {
	session, err := client.Create(ctx, "cart")
	if err != nil {
		return err
	}
	_, err = session.Call(ctx, "destroy", nil)
	return err
}

// List a user's sessions

// HandleListing gives a session its tags, order and summary.
func HandleListing(mux *handlers.Mux) {
	handlers.Handle(mux, Rename, func(tx *handlers.Tx, title string) (struct{}, error) {
		tags := []string{"user:" + tx.Identity().Name}
		return struct{}{}, tx.SetListing(handlers.Listing{Tags: tags, Order: time.Now().UnixMilli(), Summary: title})
	})
}

// PrintDocuments reads the first page of a list in the node's process.
func PrintDocuments(ctx context.Context, node *server.Node) error {
	page, err := node.ListSessions(ctx, server.ListOptions{Prefix: "doc:", Tag: "user:ada"})
	if err != nil {
		return err
	}
	fmt.Println(page)
	return nil
}
