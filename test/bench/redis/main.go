// Speed loads servers of the Redis protocol from 64 connections for some seconds, with
// values of 300 bytes, and prints how many operations they did in a second:
//
//	speed set|durable|get SECONDS ADDR…
//	speed fill KEYS ADDR…
//
// durable is a SET that waits until it is on the disks of a Redis and of a replica. fill sets so many
// keys once each. The others use the first 100,000.
package main

import (
	"bufio"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	conns = 64
	keys  = 100_000
)

var value = strings.Repeat("v", 300)

func command(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

func key(n int) string { return "sess:" + strconv.Itoa(n) }

// request returns a request for key n, and how many replies it brings.
func request(op string, n int) (text string, replies int) {
	switch op {
	case "fill":
		return command("SET", key(n), value, "EX", "3600"), 1
	case "set":
		return command("SET", key(n%keys), strconv.Itoa(n)+value, "EX", "3600"), 1
	case "durable":
		set, _ := request("set", n)
		return set + command("WAITAOF", "1", "1", "0"), 2
	case "get":
		return command("GET", key(n%keys)), 1
	}
	log.Fatalf("unknown operation %q: want set, durable, get or fill", op)
	return "", 0
}

// skip reads a reply.
func skip(r *bufio.Reader) error {
	line, err := r.ReadString('\n')
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(strings.TrimSpace(line[1:]))
	switch line[0] {
	case '-':
		return fmt.Errorf("the server answers %s", line)
	case '$':
		if n >= 0 {
			_, err = r.Discard(n + 2)
		}
	case '*':
		for ; n > 0 && err == nil; n-- {
			err = skip(r)
		}
	}
	return err
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: speed set|durable|get SECONDS ADDR… or speed fill KEYS ADDR…")
	}
	op, addrs := os.Args[1], os.Args[3:]
	amount, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	var done atomic.Int64
	var load sync.WaitGroup
	begun := time.Now()
	more := func(int) bool { return time.Since(begun) < time.Duration(amount)*time.Second }
	if op == "fill" {
		more = func(n int) bool { return n < amount }
	}
	for i := range conns {
		load.Go(func() {
			if err := use(addrs[i%len(addrs)], op, i, more, &done); err != nil {
				log.Fatal(err)
			}
		})
	}
	load.Wait()
	fmt.Println(int(float64(done.Load()) / time.Since(begun).Seconds()))
}

// use sends one request after the other while more reports true for its number.
func use(addr, op string, first int, more func(n int) bool, done *atomic.Int64) error {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	r := bufio.NewReader(c)
	for n := first; more(n); n += conns {
		text, replies := request(op, n)
		if _, err := c.Write([]byte(text)); err != nil {
			return err
		}
		for range replies {
			if err := skip(r); err != nil {
				return err
			}
		}
		done.Add(1)
	}
	return nil
}
