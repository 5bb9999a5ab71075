// Package httppace bounds the rate of HTTP requests that need no credentials. The package is not a stable API.
package httppace

import (
	"net/http"

	"golang.org/x/time/rate"
)

// Handler passes at most perSecond requests a second to next, after a burst of as many. Other
// requests wait: a refusal would cost as much as a small response, and be repeated at once.
func Handler(next http.Handler, perSecond int) http.Handler {
	limiter := rate.NewLimiter(rate.Limit(perSecond), perSecond)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if limiter.Wait(r.Context()) != nil {
			http.Error(w, "too many requests: try again later", http.StatusTooManyRequests)
			return
		}
		next.ServeHTTP(w, r)
	})
}
