package handlers

import (
	"log/slog"

	"github.com/baton-cluster/baton/worker/muxparts"
)

func init() {
	muxparts.Of = func(mux any, log *slog.Logger) muxparts.Parts {
		m := mux.(*Mux)
		var types []string
		for _, t := range m.types {
			types = append(types, t.prefix)
		}
		return muxparts.Parts{
			App:          application{m},
			Signals:      signalHandlers{mux: m, log: log},
			Tasks:        m.taskDefinitions(),
			StateVersion: m.stateVersion,
			Types:        types,
		}
	}
}
