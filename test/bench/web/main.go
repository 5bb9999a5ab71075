// Web has the parts of the comparison with Socket.IO and centrifuge that are written in Go:
//
//	web serve ADDR             a centrifuge server
//	web bare ADDR              a server that has nothing but quic-go
//	web load PEER ADDR PID     10,000 WebSockets to a server of a peer: its memory for
//	                           each of them, how many calls it echoes a second, and the
//	                           processor time for a call
//	web listen PEER ADDR PID N
//	                           N listeners of one room: the memory for each of them, the time
//	                           until the last has a message, and the processor time
//
// make bench-web runs all of it.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	err := fmt.Errorf(
		"usage: %s serve|bare ADDR | load baton|socketio|centrifuge ADDR PID | listen baton|baton-quic|centrifuge ADDR PID N",
		os.Args[0],
	)
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "serve":
		err = serve(args[1])
	case len(args) == 2 && args[0] == "bare":
		err = serveBare(ctx, args[1])
	case len(args) == 4 && args[0] == "load" && peers[args[1]].ask != nil:
		err = measure(ctx, load, args[1:])
	case len(args) == 5 && args[0] == "listen" && peers[args[1]].join != nil:
		if listeners, err = strconv.Atoi(args[4]); err == nil {
			err = measure(ctx, listen, args[1:4])
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// measure runs a measurement of a peer, at an address, that runs as a process.
func measure(ctx context.Context, do func(context.Context, peer, string, int) error, args []string) error {
	pid, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	return do(ctx, peers[args[0]], args[1], pid)
}
