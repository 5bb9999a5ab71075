package api

import "context"

type anyAudienceKey struct{}

// WithAnyAudience returns a context for the check of a JSON Web Token. If the token has a claim aud, and no audience is set,
// accept decides. A node does so until its cluster's upgrade from release 0.7 is final.
func WithAnyAudience(ctx context.Context, accept func(claim []string) bool) context.Context {
	return context.WithValue(ctx, anyAudienceKey{}, accept)
}

// AcceptsAnyAudience asks the function of WithAnyAudience. It reports false without one.
func AcceptsAnyAudience(ctx context.Context, claim []string) bool {
	accept, ok := ctx.Value(anyAudienceKey{}).(func([]string) bool)
	return ok && accept(claim)
}
