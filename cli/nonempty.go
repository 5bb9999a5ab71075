package cli

import "errors"

// nonEmpty is the value of a string flag that narrows a right or a selection. It refuses the empty text, which is usually
// an unset variable of a script, and would mean "no restriction". It implements pflag.Value.
type nonEmpty string

func (v *nonEmpty) String() string { return string(*v) }
func (*nonEmpty) Type() string     { return "string" }

func (v *nonEmpty) Set(text string) error {
	if text == "" {
		return errors.New("it is empty: give a value, or leave the flag out")
	}
	*v = nonEmpty(text)
	return nil
}
