// The code of docs/security/users.md.

package guides

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// The methods of the cart's guest list.
var (
	Invite = baton.Method[string, struct{}]("invite")
	Ban    = baton.Method[string, bool]("ban")
)

// Authorize users

// HandleGuests admits the user who has opened a cart, and her guests.
func HandleGuests(mux *handlers.Mux) {
	mux.HandleType("cart:", handlers.SessionType{
		TTL:     24 * time.Hour,
		Methods: []string{"invite", "ban", "destroy"},
		AuthorizeOpen: func(_ context.Context, r handlers.AccessRequest) (bool, error) {
			return strings.HasPrefix(r.Session, "cart:~"), nil // the ids of create, and none such as cart:ada
		},
		Authorize: func(v *handlers.View, r handlers.AccessRequest) (baton.Permission, error) {
			if r.User == r.Opener {
				return baton.PermitClose, nil
			}
			if _, isGuest := v.Get("guest/" + r.User); isGuest {
				return baton.PermitCall, nil
			}
			return 0, nil
		},
	})
	handlers.Handle(mux, Invite, func(tx *handlers.Tx, user string) (struct{}, error) {
		return struct{}{}, tx.Put("guest/"+user, []byte("true"))
	})
	mux.Handle("destroy", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		if tx.Identity().Permission < baton.PermitClose {
			return nil, baton.ErrPermissionDenied
		}
		return nil, tx.Destroy()
	})
}

// CreateCart logs in with the user's token, and creates a cart. Close the client when you are done with the session.
func CreateCart(
	ctx context.Context,
	addrs []string,
	pki string,
	getToken func(context.Context) ([]byte, error),
) (*baton.Client, *baton.Session, error) {
	credentials := func(ctx context.Context, _ string) ([]byte, error) { return getToken(ctx) }
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: pki, Credentials: credentials})
	if err != nil {
		return nil, nil, err
	}
	session, err := client.Create(ctx, "cart") // Bob gets it with client.Join
	if err != nil {
		client.Close()
		return nil, nil, err
	}
	return client, session, nil
}

// Who may open a session

// Inbox is a type for Mux.HandleType. Each user may open only the id with her name.
var Inbox = handlers.SessionType{
	AuthorizeOpen: func(_ context.Context, r handlers.AccessRequest) (bool, error) {
		return r.Session == "inbox:"+r.User, nil
	},
}

// Remove a user

// HandleBan takes a user off the guest list, and puts her out at once.
func HandleBan(mux *handlers.Mux) {
	handlers.Handle(mux, Ban, func(tx *handlers.Tx, user string) (bool, error) {
		if tx.Identity().Permission < baton.PermitClose {
			return false, baton.ErrPermissionDenied
		}
		return tx.Delete("guest/" + user), tx.Expel(user)
	})
}

// Verify credentials

// ConfigWithAccounts configures a node that checks credentials with your own code.
func ConfigWithAccounts(accounts Accounts) server.Config {
	return server.Config{
		Authorize: func(ctx context.Context, r server.AuthRequest) (handlers.Identity, error) {
			account, err := accounts.ByToken(ctx, string(r.Credentials))
			switch {
			case errors.Is(err, ErrUnknownToken):
				return handlers.Identity{}, err // refuses the client with not_authorised
			case err != nil:
				return handlers.Identity{}, baton.ErrUnavailable // the client retries
			case !r.Resume && r.Session != "user-"+account.User:
				return handlers.Identity{}, errors.New("this id is not yours")
			}
			return handlers.Identity{Name: account.User, IssuedAt: account.At}, nil
		},
	}
}

// Tickets

// OpenRoom opens a shared session, and returns a ticket that lets its holder call.
func OpenRoom(ctx context.Context, client *baton.Client) (string, error) {
	session, err := client.Open(ctx, baton.OpenOptions{ID: "room:7", Shared: true})
	if err != nil {
		return "", err
	}
	return baton.Ticket(session.ID(), baton.NarrowSecret(session.Secret(), baton.PermitCall)), nil
}

// RoomTicket derives a room's ticket, so that your backend need not store it. It opens the room if that does not exist.
// Store the version, and raise it when you close the room, so that its tickets do not fit a later room with that id.
func RoomTicket(ctx context.Context, client *baton.Client, key []byte, room string, version int, p baton.Permission) (string, error) {
	mac := hmac.New(sha256.New, key) // a secret key of your backend
	fmt.Fprintf(mac, "%d %s", version, room)
	secret := mac.Sum(nil)
	ticket := baton.Ticket(room, baton.NarrowSecret(secret, p))
	s, err := client.Open(ctx, baton.OpenOptions{ID: room, Secret: secret, Shared: true, TTL: 24 * time.Hour})
	if errors.Is(err, baton.ErrSessionExists) {
		return ticket, nil
	}
	if err != nil {
		return "", err
	}
	return ticket, s.Detach(ctx)
}
