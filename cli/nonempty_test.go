package cli

import "testing"

// An unset variable of a script must not make a token with more rights.
func TestEmptyRestrictionIsRefused(t *testing.T) {
	t.Parallel()
	for _, command := range []string{
		"token create shop --prefix=", "token create shop --permission=",
		"token create --role open cart --identity=", "token create --role open cart --permission=",
	} {
		machine{}.expect(t, exitUsage, command, "it is empty")
	}
	machine{}.expect(t, exitUsage, "token create shop --role=", "want backend")
}

func TestSecondRestrictionIsRefused(t *testing.T) {
	t.Parallel()
	machine{}.expect(t, exitUsage, "token create shop --prefix cart: --prefix order:", "only one value")
}
