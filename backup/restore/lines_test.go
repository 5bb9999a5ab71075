package restore

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func lineWith(id string, values ...string) string {
	return fmt.Sprintf(
		`{"id":%q,"identity":"ada","ttl_s":90.5,"shared":true,"state_version":3,"data":[%s],"consistent":true}`+"\n",
		id, strings.Join(values, ","),
	)
}

func readText(text string, defaults Defaults) (*Extract, Input, error) {
	return ReadLines(strings.NewReader(text), defaults, func(int) {})
}

func TestLinesAreReadAsTheyWereExported(t *testing.T) {
	want := lineWith("a") + lineWith("b",
		`{"kind":"key","key":"big","json":[12345678901234567890123, 1.10]}`,
		`{"kind":"key","key":"empty","text":""}`,
		`{"kind":"key","key":"null","json":null}`,
		`{"kind":"timer","key":"baton.app/a/b/c","name":"a/b","due":"2001-02-03T04:05:06.5Z","every_s":0.25,"cause":"1","text":""}`,
		`{"kind":"timer","key":"baton.task/pay/x/y","cause":"18446744073709551615","base64":"/wE="}`,
		`{"kind":"timer","key":"undated","cause":"3","text":"x"}`,
		`{"kind":"listing","key":"","json":{"tags":["a","b"],"order":-7,"summary":"<b>"}}`,
		`{"kind":"map","collection":"app:files","key":"a","base64":"/wE="}`,
		`{"kind":"empty_list","collection":"app:log","key":"5","text":""}`,
		`{"kind":"list","collection":"l","key":"9","json":9}`,
		`{"kind":"list","collection":"l","key":"10","json":10}`,
		`{"kind":"map","collection":"`+wire.Journal("pay", "x/y")+`","task":"baton.task/pay/x/y","key":"step:a","json":{"order":1}}`,
	) + `{"complete":true,"sessions":2}` + "\n"
	x, input, err := readText(want, Defaults{TTLS: new(5.0), Shared: new(false), StateVersion: new(uint32(1))})
	rig.Must(t, err)
	defer x.Close()
	x.saved[0].UnixUS++ // a log that began at Unix time 0 counts as having no clock
	var got strings.Builder
	_, err = x.ExportAll(&got)
	rig.Must(t, err)
	if got.String() != strings.Replace(want, "06.5Z", "06.500001Z", 1) || input != (Input{Sessions: 2, FailedWork: 2}) {
		t.Errorf("%+v:\n%s", input, &got)
	}
}

func TestLinesMeanTheSameHoweverTheyWereSaved(t *testing.T) {
	want := lineWith("a", `{"kind":"key","key":"Zoë","text":"茶\r\n🍵"}`) + lineWith("b") + `{"complete":true,"sessions":2}` + "\n"
	files := append(rig.SavedForms(want), rig.SavedForms("\n"+strings.NewReplacer("\n", " \n\n  ", `":`, `": `).Replace(want))...)
	for _, file := range files {
		x, input, err := readText(string(file), Defaults{})
		if err != nil {
			t.Fatalf("%q: %v", file, err)
		}
		var got strings.Builder
		_, err = x.ExportAll(&got)
		x.Close()
		if err != nil || got.String() != want || input != (Input{Sessions: 2}) {
			t.Errorf("%q gives %v, %+v:\n%s", file, err, input, &got)
		}
	}
	if _, _, err := readText(
		lineWith("a", "{\"kind\":\"key\",\"key\":\"Zo\xeb\",\"text\":\"\"}"),
		Defaults{},
	); !strings.Contains(
		fmt.Sprint(err),
		"UTF-8",
	) {
		t.Errorf("a file in Latin-1 gives %v", err)
	}
}

func TestBadLinesAreReportedWithTheirNumbers(t *testing.T) {
	const key = `{"kind":"key","key":"k","json":1}`
	item := func(kind string, key, size int) string {
		return fmt.Sprintf(`{"kind":%q,"collection":"c","key":"%d","text":"%s"}`, kind, key, strings.Repeat("x", size))
	}
	var descending []string
	for n := range 10 {
		descending = append(descending, item("map", 9-n, wire.ValueBytesMax))
	}
	for want, line := range map[string]string{
		"invalid character": `{"id":"b",]` + "\n",
		"one JSON object":   "[]\n",
		"--state-version":   `{"id":"b","ttl_s":60,"shared":false}` + "\n",
		"250 years":         strings.Replace(lineWith("b"), "90.5", "0", 1),
		"is unknown":        `{"id":"b","colour":"red"}` + "\n",
		"the same id":       lineWith("a"),
		"unknown field":     lineWith("b", `{"kind":"key","key":"k","value":1}`),
		"exactly one":       lineWith("b", `{"kind":"key","key":"k"}`),
		"not UTF-8":         lineWith("b", `{"kind":"key","key":"k","text":"`+"\xfc"+`"}`),
		"only JSON":         lineWith("b", `{"kind":"key","key":"baton.app/k","text":"red"}`),
		"needs a \"due\"":   lineWith("b", `{"kind":"timer","key":"t","every_s":60,"text":""}`),
		"twice":             lineWith("b", key, key),
		"consecutive":       lineWith("b", item("list", 1, 0), item("list", 3, 0)),
		"another kind":      lineWith("b", item("list", 1, 0), item("map", 2, 0)),
		"sorted":            lineWith("b", descending...),
		`"data": a value`:   lineWith("b", item("map", 1, encodedBytesMax+pageBytes)),
	} {
		_, _, err := readText(lineWith("a", key)+"\n"+line+lineWith("c", key)+`{"id":"cut"`, Defaults{})
		text := fmt.Sprint(err)
		if wire.CodeOf(err) != wire.Code_BAD_REQUEST || !strings.Contains(text, want) || strings.Count(text, "\nline ") != 2 ||
			!strings.Contains(text, "line 3: ") || !strings.Contains(text, "line 5: unexpected end") {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestInputThatEndsEarlyIsNoticed(t *testing.T) {
	x, input, err := readText(lineWith("a"), Defaults{})
	rig.Must(t, err)
	x.Close()
	broken := io.MultiReader(strings.NewReader(lineWith("a")), iotest.ErrReader(io.ErrClosedPipe))
	if _, _, err := ReadLines(broken, Defaults{}, func(int) {}); !errors.Is(err, io.ErrClosedPipe) || !input.IsPartial {
		t.Errorf("a failed read gives %v, and a missing last line %+v", err, input)
	}
}
