package cli

import "testing"

func TestParseSize(t *testing.T) {
	for text, want := range map[string]uint64{
		"200000": 200_000, "8GiB": 8 << 30, "8 GiB": 8 << 30, "1.5kb": 1500, "18446744073709551615": 1<<64 - 1,
		"": 0, "0": 0, "-1": 0, "GiB": 0, "8 parsecs": 0, "1e400": 0, "NaN": 0, "9999999999TiB": 0,
	} {
		if got, err := parseSize(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
}
