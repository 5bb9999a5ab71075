package main

import "github.com/baton-cluster/baton/server"

const build = "the release"

// addOrder adds the order as a task without steps.
func addOrder(mux *server.Mux) { addTask(mux, "order", export) }
