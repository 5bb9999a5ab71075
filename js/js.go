// Package js holds the client for browsers and Node.js, so that nodes can serve it.
package js

import "embed"

// Files are the client, an ES module, the methods of the stock application, helpers for typed
// methods, and their TypeScript declarations.
//
//go:embed baton.js baton.d.ts kv.js kv.d.ts typed.js typed.d.ts
var Files embed.FS
