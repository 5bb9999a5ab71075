package redis

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
)

// Limits on a client's input.
const (
	argumentsMax    = 1 << 20
	commandBytesMax = 16 << 20 // a list of all keys, for example
	inlineBytesMax  = 64 << 10
	// The limits before a client has authenticated. Redis allows that many bytes
	// for each argument.
	preAuthArgumentsMax = 10
	preAuthBytesMax     = 16 << 10
)

// parser splits a client's input into commands. It resumes after the last complete argument, and
// allocates no memory for lengths that a client only announces.
type parser struct {
	buf []byte
	// from is the start of the current command, and at is the parse position.
	from, at int
	left     int // missing arguments of the current command; 0 between commands
	spans    []span
	trusted  bool // the client may send large commands
}

type span struct{ from, to int }

// addInput adds input.
func (p *parser) addInput(b []byte) {
	if p.from > 0 && (p.from == len(p.buf) || len(p.buf)+len(b) > cap(p.buf)) {
		n := copy(p.buf, p.buf[p.from:])
		for i := range p.spans {
			p.spans[i].from -= p.from
			p.spans[i].to -= p.from
		}
		p.buf, p.at, p.from = p.buf[:n], p.at-p.from, 0
	}
	p.buf = append(p.buf, b...)
}

// releaseLargeBuffer frees a large buffer once all its commands are parsed.
func (p *parser) releaseLargeBuffer() {
	if p.from == len(p.buf) && cap(p.buf) > bufferKeepBytes {
		p.buf, p.from, p.at = nil, 0, 0
	}
}

// bufferKeepBytes is the size up to which a connection keeps its buffers.
const bufferKeepBytes = 64 << 10

func protocolError(text string) error { return errors.New("ERR Protocol error: " + text) }

// nextCommand returns the next command, which shares no memory with the input. ok is false if the
// command is incomplete. An empty line is a command without arguments. After an error the
// connection must close.
func (p *parser) nextCommand() (args [][]byte, ok bool, err error) {
	if p.left == 0 {
		if p.at == len(p.buf) {
			return nil, false, nil
		}
		if p.buf[p.at] != '*' {
			return p.parseInline()
		}
		n, ok, err := p.parseNumberLine('*', "invalid multibulk length")
		if !ok || err != nil {
			return nil, false, err
		}
		switch {
		case n > argumentsMax:
			return nil, false, protocolError("invalid multibulk length")
		case n > preAuthArgumentsMax && !p.trusted:
			return nil, false, protocolError("unauthenticated multibulk length")
		case n <= 0:
			p.from = p.at
			return nil, true, nil
		}
		p.left = n
	}
	for p.left > 0 {
		if ok, err := p.parseArgument(); !ok {
			return nil, false, err
		}
	}
	args = p.copyArgs()
	return args, true, refuseHTTP(args[:1])
}

// parseArgument parses one argument. ok is false if it is incomplete.
func (p *parser) parseArgument() (ok bool, err error) {
	if p.at == len(p.buf) {
		return false, nil
	}
	if c := p.buf[p.at]; c != '$' {
		return false, protocolError("expected '$', got '" + string(printableOrQuestionMark(c)) + "'")
	}
	start := p.at
	n, ok, err := p.parseNumberLine('$', "invalid bulk length")
	if !ok {
		return false, err
	}
	switch {
	case n < 0 || n > commandBytesMax-(p.at-p.from):
		return false, protocolError("invalid bulk length")
	case n > preAuthBytesMax-(p.at-p.from) && !p.trusted:
		return false, protocolError("unauthenticated bulk length")
	case len(p.buf) < p.at+n+2:
		p.at = start // parse the length again when more input has arrived
		return false, nil
	}
	p.spans = append(p.spans, span{p.at, p.at + n})
	p.at += n + 2
	p.left--
	return true, nil
}

func printableOrQuestionMark(c byte) byte {
	if c < ' ' || c > '~' {
		return '?'
	}
	return c
}

// parseNumberLine parses a line that consists of the byte kind and a number.
func (p *parser) parseNumberLine(kind byte, fault string) (n int, ok bool, err error) {
	const lineMax = 32
	line := p.buf[p.at:]
	end := bytes.IndexByte(line[:min(len(line), lineMax)], '\n')
	if end < 0 {
		if len(line) >= lineMax {
			err = protocolError(fault)
		}
		return 0, false, err
	}
	n, perr := strconv.Atoi(string(bytes.TrimSuffix(line[1:end], []byte{'\r'})))
	if line[0] != kind || perr != nil {
		return 0, false, protocolError(fault)
	}
	p.at += end + 1
	return n, true, nil
}

// parseInline parses an inline command: a line of words separated by white space.
func (p *parser) parseInline() ([][]byte, bool, error) {
	end := bytes.IndexByte(p.buf[p.at:], '\n')
	limit := inlineBytesMax
	if !p.trusted {
		limit = preAuthBytesMax
	}
	if end > limit || end < 0 && len(p.buf)-p.at > limit {
		return nil, false, protocolError("too big inline request")
	}
	if end < 0 {
		return nil, false, nil
	}
	words := bytes.Fields(bytes.Clone(p.buf[p.at : p.at+end]))
	p.at += end + 1
	p.from = p.at
	if err := refuseHTTP(words); err != nil {
		return nil, false, err
	}
	if slices.ContainsFunc(words, func(word []byte) bool { return bytes.ContainsAny(word, `"'`) }) {
		return nil, false, protocolError("quotes are not supported in inline requests")
	}
	return words, true, nil
}

var errHTTP = errors.New("the client speaks HTTP")

// refuseHTTP returns errHTTP for a request line or Host header of HTTP. Any web page can make a browser
// post to a port on loopback, and the lines of the body would run as commands.
func refuseHTTP(words [][]byte) error {
	const host = "host:"
	if len(words) == 0 {
		return nil
	}
	first := words[0]
	if bytes.EqualFold(first, []byte("post")) || bytes.EqualFold(first[:min(len(first), len(host))], []byte(host)) ||
		len(words) == 3 && bytes.HasPrefix(words[2], []byte("HTTP/")) {
		return errHTTP
	}
	return nil
}

// copyArgs copies the arguments out of the buffer, because they go into the log without another
// copy.
func (p *parser) copyArgs() [][]byte {
	own := bytes.Clone(p.buf[p.spans[0].from:p.at])
	args := make([][]byte, len(p.spans))
	for i, s := range p.spans {
		args[i] = own[s.from-p.spans[0].from : s.to-p.spans[0].from : s.to-p.spans[0].from]
	}
	if cap(p.spans) > 1024 {
		p.spans = nil
	}
	p.spans, p.from = p.spans[:0], p.at
	return args
}

// writer builds replies in RESP2 or RESP3.
type writer struct {
	b     []byte
	resp3 bool
	// onUnsupported gets the unsupported errors of writeFailure.
	onUnsupported func(unsupported)
}

func (w *writer) writeLine(kind byte, text string) {
	w.b = append(w.b, kind)
	w.b = append(w.b, text...)
	w.b = append(w.b, '\r', '\n')
}

func (w *writer) writeHeader(kind byte, n int64) {
	w.b = append(w.b, kind)
	w.b = strconv.AppendInt(w.b, n, 10)
	w.b = append(w.b, '\r', '\n')
}

func (w *writer) writeSimpleString(text string) { w.writeLine('+', text) }
func (w *writer) writeOK()                      { w.writeSimpleString("OK") }
func (w *writer) writeError(text string)        { w.writeLine('-', text) }
func (w *writer) writeInteger(n int64)          { w.writeHeader(':', n) }
func (w *writer) writeArrayHeader(n int)        { w.writeHeader('*', int64(n)) }

func (w *writer) writeBulkString(v string) {
	w.writeHeader('$', int64(len(v)))
	w.b = append(w.b, v...)
	w.b = append(w.b, '\r', '\n')
}

func (w *writer) writeBulk(v []byte) {
	w.writeHeader('$', int64(len(v)))
	w.b = append(w.b, v...)
	w.b = append(w.b, '\r', '\n')
}

func (w *writer) writeNull() {
	if w.resp3 {
		w.b = append(w.b, "_\r\n"...)
		return
	}
	w.b = append(w.b, "$-1\r\n"...)
}

// writeNullArray writes the reply for a missing list. In RESP2 it differs from the reply for a
// missing value.
func (w *writer) writeNullArray() {
	if w.resp3 {
		w.writeNull()
		return
	}
	w.writeArrayHeader(-1)
}

// writeDouble writes a number that has a fraction, or in RESP2 its text.
func (w *writer) writeDouble(v string) {
	if w.resp3 {
		w.writeLine(',', v)
		return
	}
	w.writeBulkString(v)
}

// writeMapHeader writes the header for n key-value pairs: a map, or in RESP2 a flat
// array.
func (w *writer) writeMapHeader(n int) {
	if w.resp3 {
		w.writeHeader('%', int64(n))
		return
	}
	w.writeArrayHeader(2 * n)
}

// writeSetHeader writes the header for n members: a set, or in RESP2 an array.
func (w *writer) writeSetHeader(n int) {
	if w.resp3 {
		w.writeHeader('~', int64(n))
		return
	}
	w.writeArrayHeader(n)
}

// writeMoving writes a notification to reconnect to addr within seconds. If addr is empty, the client
// reconnects to its configured address.
func (w *writer) writeMoving(seq int64, seconds int, addr string) {
	w.writeHeader('>', 4)
	w.writeBulkString("MOVING")
	w.writeInteger(seq)
	w.writeInteger(int64(seconds))
	if addr == "" {
		w.writeNull()
		return
	}
	w.writeBulkString(addr)
}
