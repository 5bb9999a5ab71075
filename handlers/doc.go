// Package handlers is the API with which a Go application serves its sessions. A [Mux] maps the names of methods to
// handlers. A handler changes its session through a [Tx], or reads it through a [View]:
//
//	mux := handlers.NewMux()
//	mux.Handle("add", func(tx *handlers.Tx, item []byte) ([]byte, error) { … })
//
// [Handle] and [Key] add types to methods and state. [Task] runs slow work and workflows, and [HandleStream] serves streams.
//
// This package runs no node. Pass the Mux to package cli for a whole program, to package server for a node inside your
// program, or to package batontest for a test.
//
// # Values
//
// A value comes back from JSON as you stored it, or its write fails with BAD_PAYLOAD and names the field and a remedy. Other
// codecs, replies and pushes are not checked. Text must be UTF-8. In a type with its own MarshalJSON, a U+FFFD that none of the
// type's fields has is refused too, because it may stand for a lost byte. These losses are not refused:
//
//   - Unexported fields beside exported ones, and whatever `json:"-"` or your own MarshalJSON leaves out or changes.
//   - The type of a value in an any. A number comes back as a float64, and a struct as a map.
//   - The name of a time's location. The instant stays.
//   - Digits that your type loses when it reads, as when another build has stored a large int64 where you have an any.
//
// # Unknown fields
//
// A write of a key, an item or a stream's data keeps the stored fields that your type does not declare, so that an older build
// does not erase what a newer one has added; see [TypedKey.Set]. [Tx.Put] and other codecs replace the whole value.
//
//   - Unknown fields stay in their place when you change or replace a struct. A copy of the struct has only the declared fields.
//   - They go with their object when you remove it from a slice or a map, set its pointer to nil, or clear it under omitzero.
//   - They follow an unchanged element of a slice, also if you insert or sort. Elements are recognized by their declared fields,
//     so give each an id. Changing such an element fails with BAD_PAYLOAD.
//   - Moving their struct to another key, item, entry, message, alarm or task fails likewise. A handler counts as moving a struct
//     if it reads and removes it, and also writes a new object with most of its fields.
//
// Give each field that you add the option omitzero, so that an older build meets it only where you have set it. To retire a
// field, stop setting it, and delete it from its type once the tasks and messages that have it have ended. Work with an unknown
// field waits for a build that declares it: a task is held for its input, checkpoint or steps, and a result or a message is retried.
package handlers
