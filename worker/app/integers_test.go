package app

import "testing"

func TestInputWithInexactIntegerIsRefused(t *testing.T) {
	for input, refused := range map[string]bool{
		`9007199254740992`:                          false,
		`1152921504606847000`:                       false, // 2^60, as JavaScript writes it
		`[0.12345678901234567891,1e300]`:            false,
		`{"9007199254740993":"\"9007199254740993"}`: false,
		`9007199254740993`:                          true,
		`{"a":[1,-9007199254740993]}`:               true,
		`["\\",1152921504606846976]`:                true,
	} {
		if err := checkInput([]byte(input)); (err != nil) != refused {
			t.Errorf("%s: %v", input, err)
		}
	}
}
