// Package install tests the files of a release on machines and in a Kubernetes that it builds from
// Linux namespaces. Run it with "make test-install" and "make test-helm".
package install
