// Package erasure checks on real nodes that deleted data leaves all files (P10). Each route that stores a user's bytes
// writes a random marker and deletes it. The tests then search the nodes' data directories, with all blocks decompressed.
//
// Run the tests with make test-erasure.
package erasure
