package web

import (
	"net/http"
	"time"
)

// http2StreamBufferBytes bounds the body of a request that its handler has not read.
const http2StreamBufferBytes = 64 << 10

// http2Config bounds what one HTTP/2 connection holds (P9), and detects clients that are lost or do not read.
func http2Config() *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams:          128,
		MaxReadFrameSize:              16 << 10,
		MaxReceiveBufferPerStream:     http2StreamBufferBytes,
		MaxReceiveBufferPerConnection: 1 << 20,
		SendPingTimeout:               idleTimeout,
		PingTimeout:                   requestTimeout,
		WriteByteTimeout:              requestTimeout,
	}
}

// suspendWriteDeadline lets a request wait longer than requestTimeout before it responds. HTTP/2 resets a stream at its
// write deadline, whereas HTTP/1.1 only fails a write.
func suspendWriteDeadline(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 2 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // HTTP/2 supports deadlines
	}
}
