package cli

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

func TestVersionOfBuild(t *testing.T) {
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: "5f0c2a91d37b8e46"}}
	changed := append([]debug.BuildSetting{{Key: "vcs.modified", Value: "true"}}, commit...)
	clone := debug.Module{Path: modulePath, Version: "v0.0.0-20260301140500-5f0c2a91d37b"}
	installed := debug.Module{Path: modulePath, Version: "v0.4.2-0.20260301140500-5f0c2a91d37b", Sum: "h1:a"}
	for _, c := range []struct {
		what string
		info debug.BuildInfo
		want string
	}{
		{"a clone", debug.BuildInfo{Main: clone, Settings: commit}, sourceVersion + "+dev.5f0c2a91"},
		{"a changed clone", debug.BuildInfo{Main: clone, Settings: changed}, sourceVersion + "+dev.5f0c2a91-dirty"},
		{"source without Git", debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: "(devel)"}}, sourceVersion + "+dev"},
		{"go install", debug.BuildInfo{Main: debug.Module{Path: modulePath, Version: "v0.4.1", Sum: "h1:a"}}, "0.4.1"},
		{"go install without a tag", debug.BuildInfo{Main: installed}, sourceVersion + "+dev.5f0c2a91"},
		{"another module", debug.BuildInfo{Main: debug.Module{Path: "example.com/shop", Version: "v2.1.0"}, Settings: commit}, "2.1.0"},
	} {
		if got := describeVersion(&c.info); got != c.want {
			t.Errorf("%s has the version %q, want %q", c.what, got, c.want)
		}
	}
}

func TestPackagesHaveTheVersionOfTheSource(t *testing.T) {
	for file, before := range map[string]string{
		"deploy/Dockerfile":              "VERSION=",
		"deploy/compose.redis.yaml":      "image: baton:",
		"deploy/compose.yaml":            "image: baton:",
		"deploy/helm/baton/Chart.yaml":   "appVersion: ",
		"deploy/kubernetes-restore.yaml": "&image baton:",
		"sdk/python/pyproject.toml":      "\nversion = \"",
		"sdk/typescript/package.json":    `"version": "`,
	} {
		text, err := os.ReadFile("../" + file)
		rig.Must(t, err)
		if !strings.Contains(string(text), before+sourceVersion) {
			t.Errorf("%s lacks the version %s", file, sourceVersion)
		}
	}
}
