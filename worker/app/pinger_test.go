package app

import (
	"testing"
	"testing/synctest"
)

func TestCallersShareOnePing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p pinger
		pongs := make(chan bool)
		send := func() bool { return <-pongs }
		first := p.ping(send)
		synctest.Wait()
		var later []<-chan struct{}
		for range 100 {
			later = append(later, p.ping(send))
		}
		pongs <- true
		<-first
		synctest.Wait()
		select {
		case <-later[0]:
			t.Error("a caller got the pong of an earlier ping")
		default:
		}
		pongs <- true
		for _, pong := range later {
			<-pong
		}
	})
}
