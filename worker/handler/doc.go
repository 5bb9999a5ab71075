// Package handler is what an application's code sees of a session: the Application that a node runs, the Tx of
// a handler that writes, and the View of a query. The package is not a stable API.
//
// It reads a session only through State, and turns a handler's effects into a wire.Write. It commits nothing and
// knows no client, so handlers also run on a State in memory; see package handlertest.
package handler
