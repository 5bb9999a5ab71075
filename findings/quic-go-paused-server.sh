#!/bin/bash
# quic-go 0.66.0: clients have an idle timeout of 5 s, and send a keep-alive after 2.5 s. Their server's
# process is stopped for 3 s. How many of the idle connections survive?
#
# The guess before the first run: all, because the pause is shorter than the timeout, and each
# keep-alive waits in the server's socket.
# Seen: 8 of 100 are lost. The server's timeout counts from the last packet that it has read, which may
# be 2.5 s old when the pause begins. On resuming, the timers of those connections race with the
# reading of the socket. So the longest pause that all connections survive is only the timeout less
# the keep-alive period.
# Workaround: give the server a KeepAlivePeriod too. quic-go sends an overdue keep-alive before it
# checks the timeout, and that packet restarts the timeout. None was lost then.
#
# Needs go on PATH, and takes half a minute. Fails if the plain server loses no connection, or the other loses one.
set -e
command -v go >/dev/null || { echo "skipped: go is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'G'
package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"math/big"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	idle    = 5 * time.Second
	clients = 100
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func serve(keepAlive time.Duration) {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der := must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	conf := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, NextProtos: []string{"p"}}
	listener := must(quic.ListenAddr("127.0.0.1:0", conf, &quic.Config{MaxIdleTimeout: idle, KeepAlivePeriod: keepAlive}))
	fmt.Println(listener.Addr())
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		must(listener.Accept(ctx))
	}
}

// countLost returns how many connections end after one pause of a server.
func countLost(keepAlive time.Duration) (lost int) {
	server := exec.Command(os.Args[0], keepAlive.String())
	out := must(server.StdoutPipe())
	must(0, server.Start())
	defer server.Process.Kill()
	var addr string
	must(fmt.Fscanln(out, &addr))
	var conns []*quic.Conn
	for range clients { // their keep-alives are spread evenly
		conf := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"p"}}
		conns = append(conns, must(quic.DialAddr(context.Background(), addr, conf, &quic.Config{MaxIdleTimeout: idle, KeepAlivePeriod: idle / 2})))
		time.Sleep(idle / 2 / clients)
	}
	must(0, server.Process.Signal(syscall.SIGSTOP))
	time.Sleep(3 * time.Second)
	must(0, server.Process.Signal(syscall.SIGCONT))
	time.Sleep(idle + time.Second)
	for _, c := range conns {
		if c.Context().Err() != nil {
			lost++
		}
	}
	return lost
}

func main() {
	if len(os.Args) > 1 {
		serve(must(time.ParseDuration(os.Args[1])))
	}
	plain, pinging := countLost(0), countLost(idle/2)
	fmt.Printf("of %d connections, a plain server loses %d, and one with keep-alives of its own %d\n", clients, plain, pinging)
	if plain == 0 || pinging > 0 {
		os.Exit(1)
	}
}
G
go mod init paused >/dev/null 2>&1
go get github.com/quic-go/quic-go@v0.66.0 >/dev/null 2>&1
go mod tidy >/dev/null 2>&1
go run .
