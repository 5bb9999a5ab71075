package mutants

func init() { All = append(All, apps...) }

// apps takes out the rules for handlers in other processes.
var apps = []Mutant{
	{
		Name: "app-bypasses-proxy", Fault: "a node behind a proxy announces its own address to apps", Package: "server", Tests: "TestNodesAnnounceTheirProxy",
		Edits: []Edit{{"server/apps.go", "e.GetWebUrl()", `""`}},
	},
	{
		Name: "app-label-counter", Fault: "the state of a dropped run and a later state have the same label", Package: "server", Tests: "TestApps/labels", Nemesis: "app-deploy,app-kill",
		Edits: []Edit{{"internal/worker/handler/label.go", "tx.label = NewLabel()", "tx.label = tx.over.label + 2"}},
	},
	{
		Name: "app-absence-committed", Fault: "the absence of an app becomes the outcome of a call", Package: "server", Tests: "TestApps/absent",
		Edits: []Edit{{"internal/worker/app/run.go", "return app, handler.NotRunError{Err: err}", "return app, handler.PermanentError{Err: err}"}},
	},
	{
		Name: "app-blocks-move", Fault: "a move waits for an app", Package: "server", Tests: "TestApps/move",
		Edits: []Edit{{"internal/worker/postpone.go", "interruptAfter = time.Second", "interruptAfter = time.Hour"}},
	},
	{
		Name: "app-bystander-blamed", Fault: "a request fails for the loss of an app that had not started it", Package: "server", Tests: "TestApps/killer",
		Edits: []Edit{{"internal/worker/app/run.go", "!r.req.Isolate || x.started.Load() {", "true {"}},
	},
}
