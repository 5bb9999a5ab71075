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
package handlers
