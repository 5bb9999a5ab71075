package raftlog

import (
	"errors"
	"os"

	"github.com/baton-cluster/baton/internal/wire"
)

func fileExists(path string) (bool, error) {
	_, err := os.Stat(path)
	if err == nil {
		return true, nil
	}
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return false, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory cannot be read: %w", err)
}
