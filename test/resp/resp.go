// Package resp is a minimal client of the Redis protocol for fault tests. It never repeats a
// command, and shares no code with the gateway that it tests.
package resp

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
)

// Error is an error reply.
type Error string

func (e Error) Error() string { return string(e) }

// Conn is a connection. One goroutine may send while another receives.
type Conn struct {
	net.Conn
	r *bufio.Reader
}

// NewConn speaks the protocol on c.
func NewConn(c net.Conn) *Conn { return &Conn{Conn: c, r: bufio.NewReader(c)} }

// Do sends a command and returns its reply.
func (c *Conn) Do(command ...string) (string, error) {
	if err := c.Send(command...); err != nil {
		return "", err
	}
	return c.Receive()
}

// Send sends a command.
func (c *Conn) Send(command ...string) error {
	b := fmt.Appendf(nil, "*%d\r\n", len(command))
	for _, arg := range command {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	_, err := c.Write(b)
	return err
}

// Receive returns the next reply, which must be a string, a number or null. Null is returned as "".
func (c *Conn) Receive() (string, error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "", err
	}
	text := strings.TrimSuffix(line[1:], "\r\n")
	switch line[0] {
	case '+', ':':
		return text, nil
	case '-':
		return "", Error(text)
	case '$':
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return "", err
		}
		value := make([]byte, n+len("\r\n"))
		_, err = io.ReadFull(c.r, value)
		return string(value[:n]), err
	}
	return "", Error(fmt.Sprintf("unexpected reply %q", line))
}
