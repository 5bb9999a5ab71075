// Package paths checks each promise on each path to a session: every client, with every kind of handler, through every
// place. A scenario is written once, against the interfaces in driver_test.go, and a new client costs one driver.
//
// go test runs the paths that need only Go and one cell. make test-paths runs all, and compares the results with
// test/paths/README.md; with WRITE_GOLDEN=1 it writes that page.
package paths
