package env

import (
	"testing"
	"time"
)

// TestBootTime: the time is the kernel's, though it is rarely asked.
func TestBootTime(t *testing.T) {
	for range 1000 {
		before, got, after := readBootTime(), bootTime(), readBootTime()
		if got < before || got > after+bootError {
			t.Fatalf("%v, read between %v and %v", got, before, after)
		}
	}
}

// TestBootTimeAfterSleep: the time that a machine slept counts at once. So does the time that
// passes while the wall clock is changed, and no more.
func TestBootTimeAfterSleep(t *testing.T) {
	var c bootClock
	wall, slept, asked := 1000*time.Hour, 5*time.Hour, 0
	check := func(what string, asks int) {
		t.Helper()
		running := time.Since(processStart)
		got := c.bootTimeAt(running, wall, func() time.Duration { asked++; return running + slept })
		if got < running+slept || got > running+slept+bootError || asked != asks {
			t.Fatalf("%s: %v after %v, asked %d times; want %v, %d", what, got, running, asked, running+slept, asks)
		}
	}
	check("first", 1)
	for c.offsets.Load() == nil { // the test itself was interrupted in between
		asked = 0
		check("first", 1)
	}
	check("awake", 1)
	wall, slept = wall+time.Second, slept+time.Second
	check("after a sleep of a second", 2)
	wall -= time.Hour
	check("after the wall clock was set back", 3)
}
