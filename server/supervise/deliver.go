package supervise

import (
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// deliverTime bounds the delivery: by then a lease of the default length has
	// expired.
	deliverTime = time.Second
	// retryAfter is the delay before an unacknowledged datagram is resent. It
	// doubles with each retry.
	retryAfter = 20 * time.Millisecond
)

// Deliver sends the notice to all its addresses concurrently. It returns when
// each has responded or refused the datagram, or after a second.
func (n Notice) Deliver() {
	var wg sync.WaitGroup
	until := time.Now().Add(deliverTime)
	for _, to := range n.To {
		wg.Go(func() { sendUntilAnswered(n.Datagram, to, until) })
	}
	wg.Wait()
}

func sendUntilAnswered(datagram []byte, to string, until time.Time) {
	conn, err := net.DialTimeout("udp", to, time.Until(until))
	if err != nil {
		return
	}
	defer conn.Close()
	answer := make([]byte, 1)
	for pause := retryAfter; time.Now().Before(until); pause *= 2 {
		if _, err = conn.Write(datagram); err == nil {
			_ = conn.SetReadDeadline(time.Now().Add(pause))
			_, err = conn.Read(answer)
		}
		switch {
		case err == nil, errors.Is(err, syscall.ECONNREFUSED): // nothing listens there
			return
		case !errors.Is(err, syscall.ETIMEDOUT) && !isTimeout(err):
			time.Sleep(pause) // the network is down, perhaps for a moment
		}
	}
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}
