package server

import (
	"log/slog"

	"github.com/baton-cluster/baton/internal/worker/muxparts"
)

func init() {
	muxparts.Of = func(mux any) muxparts.Parts {
		m := mux.(*Mux)
		return muxparts.Parts{App: application{m}, Signals: signalHandlers{mux: m, log: slog.Default()}, Tasks: m.taskDefinitions()}
	}
}
