package dashboard

import (
	"log/slog"
	"net/http"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/worker/admission"
)

// refusal is the same for all causes, so that it reveals nothing about tokens of other roles.
const refusal = `{"code":"not_authorised","message":"this is no valid token for the dashboard: baton token create NAME --role dashboard"}` + "\n"

// pendingOfTokenMax and pendingMax bound the requests that run or wait at a node, of one token and of all.
const (
	pendingOfTokenMax = 24
	pendingMax        = 128
)

// RequireToken passes a request to next if its header Authorization has an API token with the role
// dashboard, and otherwise responds with 401. find returns the token with a hash, or nil, or an error if it cannot
// tell at present. It is called for each request, also of unauthenticated clients, so it must cause no work on other nodes.
func RequireToken(
	next http.Handler,
	find func(hash []byte) (*wire.APIToken, error),
	gate *admission.CallerGate,
	log *slog.Logger,
) http.Handler {
	pending := &admission.Budget{
		Limits: admission.Limits{Token: admission.Usage{Count: pendingOfTokenMax}, All: admission.Usage{Count: pendingMax}},
	}
	warnings := rate.Sometimes{Interval: time.Minute}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, presented := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if presented {
			switch token, err := find(wire.HashAPIToken(text)); {
			case err != nil:
				peer.WriteError(w, err)
				return
			case token.GetRole() == wire.TokenRole_TOKEN_ROLE_DASHBOARD:
				caller := gate.Admit(admission.Credentials{Port: admission.Dashboard, Token: token})
				defer caller.Leave()
				if err := caller.Reserve(pending, admission.Usage{Count: 1}); err != nil {
					peer.WriteError(w, err)
					return
				}
				next.ServeHTTP(w, r)
				return
			}
			warnings.Do(func() {
				log.Warn("the dashboard refused a token that is unknown, revoked, expired or of another role", "remote", r.RemoteAddr)
			})
		}
		w.Header().Set("WWW-Authenticate", "Bearer")
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = w.Write([]byte(refusal)) // Write fails only if the client is gone
	})
}
