// Package wire defines the data that crosses a process boundary or is persisted: the
// log's commands and rows, client frames, peer calls, error codes and limits. It has no
// behaviour beyond encoding and validation, and imports no other package of the
// project, so that all packages can use it.
package wire

// Version is the version of the client and peer protocols. A node refuses other
// versions with WRONG_VERSION.
const Version = 1
