package wire

import "testing"

func TestParsePushCursor(t *testing.T) {
	for _, want := range []PushCursor{{}, {Life{1, 1}, 0}, {Life{1<<53 - 1, 1<<32 - 1}, 1<<63 - 1}} {
		if got, ok := ParsePushCursor(want.String()); !ok || got != want {
			t.Errorf("%v is read as %v", want, got)
		}
	}
	for _, text := range []string{"", "7", "-1", "7-2a", "7-0-1", "0-0-0", "7-2a-1-1", "7-2a-100000000", "9223372036854775808-1-1"} {
		if got, ok := ParsePushCursor(text); ok {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}
