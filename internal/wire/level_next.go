//go:build baton_nextlevel

package wire

// FeatureLevel is that of a future release. This build exists for test/upgrade, and adds the command
// LevelProbe.
const FeatureLevel = newestLevel + 1
