package cli

import "errors"

// nonEmpty is the value of a string flag that narrows a right or a selection. It refuses the empty text, which is usually
// an unset variable of a script, and would mean "no restriction". It also refuses a second value, which would silently
// replace the first. It implements pflag.Value.
type nonEmpty string

func (v *nonEmpty) String() string { return string(*v) }
func (*nonEmpty) Type() string     { return "string" }

func (v *nonEmpty) Set(text string) error {
	if text == "" {
		return errors.New("it is empty: give a value, or leave the flag out")
	}
	if *v != "" && *v != nonEmpty(text) {
		return errors.New("it takes only one value")
	}
	*v = nonEmpty(text)
	return nil
}
