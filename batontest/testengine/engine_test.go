package testengine

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// kit drives an engine as a kit does, with an app whose messages the test writes.
type kit struct {
	t       *testing.T
	orders  io.Writer
	reports *json.Decoder
}

// startKit starts an engine. Its cluster 1 must end with all its goroutines when the test ends.
func startKit(t *testing.T) *kit {
	ordersIn, ordersOut := io.Pipe()
	reportsIn, reportsOut := io.Pipe()
	e := newEngine(t, reportsOut)
	served := make(chan error)
	go func() { served <- e.serve(ordersIn) }()
	t.Cleanup(func() {
		fmt.Fprintln(ordersOut, `{"cluster":1,"stop":true}`)
		_ = ordersOut.Close()
		if err := <-served; err != nil {
			t.Error(err)
		}
		e.clusters.Wait()
	})
	k := &kit{t, ordersOut, json.NewDecoder(reportsIn)}
	var g greeting
	if err := k.reports.Decode(&g); err != nil || g.Protocol != protocolVersion {
		t.Fatalf("the greeting is %+v: %v", g, err)
	}
	k.send(
		`{"op":"connect","app":1}`,
		fromApp(`{"type":"hello","types":{"cart":{"calls":{"add":{}},"alarms":{"ring":{}}}}}`),
		`{"op":"open","session":"cart:1"}`,
	)
	return k
}

func fromApp(message string) string { return `{"op":"send","app":1,"message":` + message + `}` }

// outcome is the part of a report that the tests read.
type outcome struct {
	now  time.Duration
	runs []string          // the id and the name of each
	done map[uint64]string // the reply or the error's code, by id
}

// send sends commands, and further orders for as long as the engine asks for them.
func (k *kit) send(commands ...string) outcome {
	k.t.Helper()
	o := outcome{done: map[uint64]string{}}
	for more := true; more; commands = nil {
		fmt.Fprintf(k.orders, `{"cluster":1,"wall_ms":1800000000000,"commands":[%s]}`+"\n", strings.Join(commands, ","))
		var r struct {
			report
			Events []struct {
				event
				Messages []struct {
					Type, Name string
					ID         uint64
				}
			}
		}
		if err := k.reports.Decode(&r); err != nil {
			k.t.Fatal(err)
		}
		for _, e := range r.Events {
			for _, m := range e.Messages {
				if m.Type == "run" {
					o.runs = append(o.runs, fmt.Sprint(m.ID, " ", m.Name))
				}
			}
			switch {
			case e.Error != nil:
				o.done[e.ID] = e.Error.Code
			case e.Type == "done":
				o.done[e.ID] = string(e.Value)
			}
		}
		o.now, more = time.Duration(r.NowUS)*time.Microsecond, r.More
	}
	return o
}

func (k *kit) want(got outcome, want string) {
	k.t.Helper()
	if text := fmt.Sprint(got.now, " ", got.runs, " ", got.done); text != want {
		k.t.Fatalf("got %s, want %s", text, want)
	}
}

func TestTimeStandsStillWhileAHandlerRuns(t *testing.T) {
	k := startKit(t)
	k.want(k.send(`{"op":"call","id":1,"session":"cart:1","name":"add"}`), "0s [1 add] map[]")
	k.want(k.send(`{"op":"advance","id":2,"us":3600000000}`), "0s [] map[]")
	k.want(k.send(fromApp(`{"type":"result","id":1,"reply":7}`)), "1h0m0s [] map[1:7 2:]")
}

func TestAlarmWaitsForItsTimeAndForTheTest(t *testing.T) {
	k := startKit(t)
	k.want(k.send(`{"op":"join","id":1,"session":"cart:1","tab":1,"permission":"call"}`), "0s [] map[1:]")
	k.want(k.send(`{"op":"call","id":2,"tab":1,"name":"add"}`), "0s [1 add] map[]")
	alarms := `[{"name":"ring","after_ms":0},{"name":"ring","key":"late","after_ms":2592000000}]`
	k.want(k.send(fromApp(`{"type":"result","id":1,"alarms":`+alarms+`}`)), "0s [] map[2:null]")
	k.want(k.send(`{"op":"advance","id":3,"us":2592001000000}`), "0s [2 ring] map[]")
	k.want(k.send(fromApp(`{"type":"result","id":2}`)), "720h0m0s [3 ring] map[]")
	k.want(k.send(fromApp(`{"type":"result","id":3}`)), "720h0m1s [] map[3:]")
}

func TestUnknownCommandFailsOnlyItself(t *testing.T) {
	k := startKit(t)
	k.want(k.send(`{"op":"later","id":1}`, `{"op":"settle","id":2}`), "0s [] map[1:bad_request 2:]")
}
