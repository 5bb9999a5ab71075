//go:build !baton_nextlevel

package wire

// FeatureLevel is the highest feature level that this build can read.
const FeatureLevel = newestLevel
