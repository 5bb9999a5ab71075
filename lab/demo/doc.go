// Package demo implements the commands that put load on a cluster: Run is "baton demo", and Bench is "baton bench".
// Each takes an option struct and returns a result whose JSON form the command line prints. The benchmarks in
// test/bench/scenario reuse the session pool and the CallPacer, and examples/workers reuses the Conversation and the
// Transcript. The package is not a stable API.
package demo
