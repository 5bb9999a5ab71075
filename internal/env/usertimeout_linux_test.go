package env

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"
)

// TestSetUserTimeout checks that a connection ends when its peer stops acknowledging.
func TestSetUserTimeout(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	SetUserTimeout(c, 100*time.Millisecond)
	_ = c.SetWriteDeadline(time.Now().Add(time.Minute))
	for err == nil {
		_, err = c.Write(make([]byte, 1<<20))
	}
	if !errors.Is(err, syscall.ETIMEDOUT) {
		t.Error(err)
	}
}
