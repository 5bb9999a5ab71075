// Package input parses the values that operators type or paste: each kind once, for flags, variables, the configuration file and
// settings. It judges only new input, never what a cluster has stored. Errors quote no value, which might be a secret.
package input

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Trim removes the white space around a value, and a pair of quotes, which some readers of environment files leave.
func Trim(text string) string {
	text = strings.TrimSpace(text)
	for _, quote := range []string{`"`, `'`} {
		if inner, ok := strings.CutPrefix(text, quote); ok && strings.Count(inner, quote) == 1 && strings.HasSuffix(inner, quote) {
			return strings.TrimSpace(strings.TrimSuffix(inner, quote))
		}
	}
	return text
}

// List splits a list at its commas and white space. The list may stand in brackets, and each element in quotes.
func List(text string) (elements []string) {
	if text = Trim(text); strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") && !strings.ContainsAny(text[1:len(text)-1], "[]") {
		text = text[1 : len(text)-1]
	}
	for element := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		elements = append(elements, Trim(element))
	}
	return elements
}

// Bool accepts yes, no, on and off, and the forms of strconv.ParseBool, in any case.
func Bool(text string) (bool, error) {
	switch text = strings.ToLower(Trim(text)); text {
	case "yes", "on":
		return true, nil
	case "no", "off":
		return false, nil
	}
	v, err := strconv.ParseBool(text)
	if err != nil {
		return false, errors.New("want true or false")
	}
	return v, nil
}

// Duration accepts the forms of time.ParseDuration, optionally after a whole number of days, as in 30d or 1d12h.
func Duration(text string) (time.Duration, error) {
	text = Trim(text)
	var days uint64
	var err error
	if number, rest, ok := strings.Cut(text, "d"); ok {
		days, err = strconv.ParseUint(number, 10, 16)
		text = "0s" + rest
	}
	d, restErr := time.ParseDuration(text)
	sum := time.Duration(days)*24*time.Hour + d
	if err != nil || restErr != nil || sum < d {
		return 0, errors.New("want a duration with its unit, such as 500ms, 90s, 36h or 30d")
	}
	return sum, nil
}

// units maps the lower-case name of a size's unit to its number of bytes. Those without a b are the ones of Kubernetes.
var units = map[string]float64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// Size parses a positive number of bytes with a unit, such as 8GiB.
func Size(text string) (uint64, error) {
	text = Trim(text)
	digits := strings.TrimRightFunc(text, func(r rune) bool { return unicode.IsLetter(r) || r == ' ' })
	n, err := strconv.ParseFloat(digits, 64)
	unit, known := units[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	if bytes := n * unit; err == nil && known && bytes >= 1 && bytes < math.MaxInt64 {
		return uint64(bytes), nil
	}
	return 0, errors.New("want a number and a unit, such as 8GiB, 500MB or 100B")
}

// Address checks HOST:PORT. The host may be empty.
func Address(text string) error {
	host, port, err := net.SplitHostPort(text)
	if err != nil || strings.ContainsAny(host, `/@ "'`) {
		return errors.New("want HOST:PORT")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return errors.New("the port must be a number up to 65535")
	}
	return nil
}

// Origin returns a pattern for web origins in the form in which browsers send them.
func Origin(text string) (string, error) {
	if text == "*" || text == "null" {
		return text, nil
	}
	scheme, host, _ := strings.Cut(strings.ToLower(text), "://")
	host = strings.TrimSuffix(host, "/")
	if port := map[string]string{"http": ":80", "https": ":443"}[scheme]; port != "" {
		host = strings.TrimSuffix(host, port)
	}
	_, patternErr := path.Match(host, "")
	_, schemeErr := url.Parse(strings.ReplaceAll(scheme, "*", "a") + "://host")
	isOdd := func(r rune) bool { return r > unicode.MaxASCII || strings.ContainsRune(`/#@"';`, r) }
	if host == "" || patternErr != nil || schemeErr != nil || strings.ContainsFunc(host, isOdd) {
		return "", errors.New("write each origin as browsers send it, such as https://app.example.com or https://*.example.com")
	}
	return scheme + "://" + host, nil
}

// Path refuses a leading ~ or $, which no shell has expanded, unless a file of that very name exists.
func Path(text string) error {
	if !strings.HasPrefix(text, "~") && !strings.HasPrefix(text, "$") {
		return nil
	}
	if _, err := os.Stat(text); err != nil {
		return fmt.Errorf("only a shell expands the %c at its start: write the whole path", text[0])
	}
	return nil
}
