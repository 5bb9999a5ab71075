// Package baton is the client of a Baton cluster: it opens and resumes sessions,
// finds their owner, follows them from node to node, and makes each call take
// effect once. It links nothing of the server.
//
// Package server runs a node inside a program of your own, package admin is the
// operator's API, and cli is the command line.
package baton
