package codec_test

import (
	"reflect"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
)

func checkRoundTrip[T any](t *testing.T, v T, want wire.StreamFormat) {
	t.Helper()
	format, payload, err := codec.EncodeMessage(baton.JSON, true, v, "s")
	if err != nil || format != want {
		t.Fatalf("%#v has the format %d, %v", v, format, err)
	}
	if got, err := codec.DecodeMessage[T](baton.JSON, format, payload, "s"); err != nil || !reflect.DeepEqual(got, v) {
		t.Errorf("%#v comes back as %#v, %v", v, got, err)
	}
}

func TestMessagesComeBackAsTheyWereSent(t *testing.T) {
	type word string
	type point struct{ X int }
	checkRoundTrip(t, `"quoted"`, wire.StreamText)
	checkRoundTrip(t, "", wire.StreamText)
	checkRoundTrip[any](t, "7", wire.StreamText)
	checkRoundTrip(t, []byte{0xff}, wire.StreamBinary)
	checkRoundTrip[any](t, []byte{0xff}, wire.StreamBinary)
	checkRoundTrip(t, word("7"), wire.StreamJSON)
	checkRoundTrip(t, point{7}, wire.StreamJSON)
	if got, err := codec.DecodeMessage[point](baton.JSON, wire.StreamText, []byte(`{"X":7}`), "s"); got.X != 7 {
		t.Errorf("JSON in a text gives %v, %v", got, err)
	}
	if _, _, err := codec.EncodeMessage(baton.JSON, true, "\xff", "s"); wire.CodeOf(err) != wire.Code_BAD_PAYLOAD {
		t.Errorf("a string that is not UTF-8: %v", err)
	}
}
