package main

import (
	"os"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "start" {
		main()
	}
	os.Exit(m.Run())
}

func TestTours(t *testing.T) {
	for name, step := range map[string]string{
		"token": "a forged token", "lifecycle": "state Completed", "session": "three nodes form", "service": "three nodes form",
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && name != "token" {
				t.Skip("starts three nodes")
			}
			var out strings.Builder
			if code := run(t.Context(), []string{name}, &out, &out); code != 0 || !strings.Contains(out.String(), step) {
				t.Errorf("exit code %d:\n%s", code, &out)
			}
		})
	}
}
