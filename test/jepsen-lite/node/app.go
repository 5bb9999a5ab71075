package main

import (
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/talk"
)

// app is what the nodes serve: the product's key→value application.
// Alarms write down that they have run; see remind.
func app() *handlers.Mux {
	m := handlers.KV()
	m.Handle(control.Remind, remind)
	handleItems(m)
	bank.Register(m, remember)
	talk.Register(m)
	m.HandleRead(control.Reminded, reminded)
	return m
}
