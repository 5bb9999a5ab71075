// Package disk runs real nodes on small volumes of their own, and fills them. Run it with make test-disk.
package disk
