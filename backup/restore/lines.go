package restore

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// BadLinesMax is the number of bad lines at which an import stops.
	BadLinesMax = 20
	// encodedBytesMax bounds the JSON of one value, in which a byte may take six.
	encodedBytesMax = 8 << 20
)

// Defaults has the options for the lines that lack them. Where a field is nil, such a line is bad.
type Defaults struct {
	TTLS         *float64 // seconds
	Shared       *bool
	StateVersion *uint32
}

// Input describes what ReadLines has read.
type Input struct {
	Sessions   int
	FailedWork int // tasks, and alarms without a time
	LeftOut    int // streams and undelivered messages
	// NotForApps is the first line that no export has written, and that has a value which an app could not read; or 0.
	NotForApps int
	IsPartial  bool // the lines come from exports, but not as many as the last lines of those exports say
}

// ReadLines reads sessions in the format of ExportAll or Export. It calls progress with the number of sessions so far.
// It reads all input first, and fails with BAD_REQUEST and the numbers of the bad lines if there are any. The cluster
// checks its limits later. The caller closes the result.
func ReadLines(r io.Reader, defaults Defaults, progress func(sessions int)) (*Extract, Input, error) {
	p := &parser{in: lineReader{in: bufio.NewReader(input.TextReader(r)), atLineStart: true}, defaults: defaults}
	x, err := collect(nil, func(c *collector) error {
		c.beginFile(0)
		c.saved.SnapshotTime = state.SnapshotTime{LogUS: 1, UnixUS: 1} // log time is Unix time
		p.pages = c
		return p.readAll(progress)
	})
	if err != nil {
		return nil, p.input, err
	}
	if err = p.findRepeatedIDs(x); err == nil && len(p.bad) > 0 {
		err = wire.Errorf(wire.Code_BAD_REQUEST, "nothing was imported\n%s", strings.Join(p.bad, "\n"))
	}
	if err != nil {
		x.Close()
		return nil, p.input, err
	}
	p.input.IsPartial = p.exported != p.announced
	return x, p.input, nil
}

// parser reads sessions value by value, because a line may be larger than the memory.
type parser struct {
	in       lineReader
	json     *json.Decoder // reads in
	defaults Defaults
	pages    *collector

	suitsApp bool // all values of the present line do
	input    Input
	bad      []string // the errors of lines
	// exported counts the lines of sessions that ExportAll has written. announced is the sum in its last lines.
	exported, announced int
}

func (p *parser) readAll(progress func(sessions int)) error {
	p.json = json.NewDecoder(&p.in)
	for len(p.bad) < BadLinesMax && p.in.err == nil {
		first, err := p.json.Token()
		line := p.in.line
		switch {
		case err == io.EOF:
			return nil
		case first == json.Delim('{'):
			err = p.readObject(line)
		case err == nil:
			err = errors.New("it must be one JSON object")
		}
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			p.bad = append(p.bad, fmt.Sprintf("line %d: %v", line, err))
			p.in.skipLine()
			p.json = json.NewDecoder(&p.in)
		}
		progress(p.input.Sessions)
	}
	return p.in.err
}

// readObject reads a session or the last line of an export, after the opening brace.
func (p *parser) readObject(line int) error {
	s := &indexEntry{Session: Session{Line: line}, Pages: span{From: p.pages.into.spool.size}}
	p.pages.current = s
	p.suitsApp = true
	var own Defaults
	var consistent *bool
	var complete bool
	var sessions int
	var revocations []revocation
	missing := map[any]any{
		"id": &s.ID, "identity": &s.Identity, "ttl_s": &own.TTLS, "shared": &own.Shared, "state_version": &own.StateVersion,
		"new": &s.IsNew, "data": s, "consistent": &consistent, "complete": &complete, "sessions": &sessions,
		"deadline_us": &s.DeadlineUS, "revocations": &revocations,
		"user": new(string), // release 0.6 exported it
	}
	for p.json.More() {
		name, err := p.json.Token()
		switch {
		case err != nil:
			return err
		case missing[name] == nil:
			err = errors.New("the field is unknown or repeated")
		case name == "data":
			err = p.readData()
		default:
			err = p.decode(missing[name])
		}
		if err != nil {
			return fmt.Errorf("%.40q: %w", name, err)
		}
		delete(missing, name)
	}
	switch _, err := p.json.Token(); {
	case err != nil:
		return err
	case complete && s.ID == "" && missing["data"] != nil:
		p.announced += sessions
		return p.pages.importRevocations("", revocations)
	case consistent != nil && p.in.line == line:
		p.exported++
	case consistent == nil && !p.suitsApp:
		p.input.NotForApps = cmp.Or(p.input.NotForApps, line)
	}
	if err := cmp.Or(
		api.CheckSessionOrLoginID(s.ID),
		s.setOptions(own, p.defaults),
		p.pages.importRevocations(s.ID, revocations),
	); err != nil {
		return err
	}
	p.pages.endSession()
	p.input.Sessions++
	return nil
}

func (s *Session) setOptions(own, defaults Defaults) error {
	ttlS, shared := cmp.Or(own.TTLS, defaults.TTLS), cmp.Or(own.Shared, defaults.Shared)
	version := cmp.Or(own.StateVersion, defaults.StateVersion)
	if ttlS == nil || shared == nil || version == nil {
		return errors.New(`it lacks "ttl_s", "shared" or "state_version": state them with --ttl, --shared and --state-version`)
	}
	s.TTLUS, s.Shared, s.StateVersion = microseconds(*ttlS), *shared, *version
	if *ttlS == ttlNever {
		s.TTLUS = wire.TTLNeverUS
	}
	return wire.Attributes{TTLUS: s.TTLUS, DeadlineUS: s.DeadlineUS}.Check()
}

func microseconds(seconds float64) uint64 { return uint64(min(max(math.Round(seconds*1e6), 0), 1<<62)) }

func (p *parser) readData() error {
	if first, err := p.json.Token(); first != json.Delim('[') {
		return cmp.Or(err, errors.New("it must be an array"))
	}
	values := sorter{into: p.pages, input: &p.input}
	for p.json.More() {
		v := &value{}
		if err := p.decode(v); err != nil {
			return err
		}
		p.suitsApp = p.suitsApp && v.suitsApp()
		if err := values.add(v); err != nil {
			return err
		}
	}
	_, err := p.json.Token()
	return cmp.Or(err, values.flush())
}

// decode reads the next JSON value into v.
func (p *parser) decode(v any) error {
	var text json.RawMessage
	if err := p.json.Decode(&text); err != nil {
		return err
	}
	p.in.valueBytes = 0
	return decodeStrictly(text, v)
}

// decodeStrictly refuses what json.Unmarshal would drop or replace.
func decodeStrictly(text []byte, v any) error {
	if !utf8.Valid(text) {
		return errors.New("it is not UTF-8")
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(v)
}

func (p *parser) findRepeatedIDs(x *Extract) error {
	for copies, err := range x.index.groups() {
		if err != nil || len(p.bad) >= BadLinesMax {
			return err
		}
		if len(copies) > 1 {
			a, b := copies[0].Line, copies[1].Line
			p.bad = append(p.bad, fmt.Sprintf("line %d: line %d has the same id", max(a, b), min(a, b)))
		}
	}
	return nil
}

// lineReader ends each read at the end of a line, so that it knows the line that its caller is decoding.
type lineReader struct {
	in          *bufio.Reader
	line        int // of the last byte that was read, from 1
	atLineStart bool
	valueBytes  int   // read since the caller has last reset it
	err         error // of in, other than io.EOF
}

func (r *lineReader) Read(p []byte) (int, error) {
	if r.valueBytes > encodedBytesMax {
		return 0, errValueTooLarge
	}
	if _, err := r.in.Peek(1); err != nil {
		if err != io.EOF {
			r.err = err
		}
		return 0, err
	}
	next, _ := r.in.Peek(min(len(p), r.in.Buffered()))
	if r.atLineStart {
		r.line++
	}
	end := bytes.IndexByte(next, '\n')
	if r.atLineStart = end >= 0; r.atLineStart {
		next = next[:end+1]
	}
	r.valueBytes += len(next)
	return r.in.Discard(copy(p, next))
}

// skipLine discards the rest of the present line.
func (r *lineReader) skipLine() {
	for !r.atLineStart {
		_, err := r.in.ReadSlice('\n')
		r.atLineStart = err != bufio.ErrBufferFull
	}
	r.valueBytes = 0
}
