// Package find has the peer call with which a node looks for its cluster. An intact node and a damaged node both make
// this call, and both respond to it.
package find

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// Method asks a node who it is, and what it knows of its cluster and its leader.
var Method = peer.Method[*wire.FindReq, *wire.FindResp]{Name: "find", ServedBy: peer.AnyNode}

const (
	// WarnAfter is how long a node looks for its cluster before it logs a warning.
	WarnAfter = 2 * time.Second
	// WarnEvery is the time between further warnings.
	WarnEvery = 10 * time.Second
)

// ShortCause returns the cause of a call that failed, without its address.
func ShortCause(err error) string {
	var sys *os.SyscallError
	switch {
	case errors.As(err, &sys):
		return sys.Err.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "no answer"
	}
	return err.Error()
}

// DescribeWait tells the operator what a cluster with a damaged node waits for. The addresses in silent have not responded.
func DescribeWait(silent []string) string {
	const advice = "the cluster waits for a majority of intact voters, so that no acknowledged write is lost"
	if len(silent) == 0 {
		return advice + ": if it has none, see `baton recover`"
	}
	return advice + ": start " + strings.Join(silent, ", ") + ", or see `baton recover` if that is impossible"
}
