package main

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// table is codes.yaml, which describes its fields.
type table struct {
	Properties []property
	Sections   []section
}

type property struct{ Name, Method, Doc string }

type section struct {
	Title, Intro string
	Codes        []code
}

type code struct {
	Name, Text, Note string
	Number, Status   int
	Is               []string
}

func readTable(path string) (t table, _ error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return t, err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&t); err != nil {
		return t, err
	}
	return t, t.check()
}

// check leaves it to the compiler of the .proto files to refuse a name or a number that is used twice.
func (t table) check() error {
	for _, c := range t.Codes() {
		for _, name := range c.Is {
			if name != "public" && name != "notInFrames" &&
				!slices.ContainsFunc(t.Properties, func(p property) bool { return p.Name == name }) {
				return fmt.Errorf("%s has the unknown property %s", c.Name, name)
			}
		}
		if c.Number <= 0 || c.Status < 400 || c.Has("retryable") && c.Has("permanent") {
			return fmt.Errorf("%s needs a number and a status, and cannot be both retryable and permanent", c.Name)
		}
	}
	for _, s := range t.Sections {
		if s.Codes[0].Text == "" {
			return fmt.Errorf("%s needs a text", s.Codes[0].Name)
		}
	}
	return nil
}

// Codes returns all codes in the order of their numbers.
func (t table) Codes() (all []code) {
	for _, s := range t.Sections {
		all = append(all, s.Codes...)
	}
	return slices.SortedFunc(slices.Values(all), func(a, b code) int { return a.Number - b.Number })
}

// With returns the codes that have a property.
func (t table) With(property string) []code {
	return slices.DeleteFunc(t.Codes(), func(c code) bool { return !c.Has(property) })
}

// Runs returns the codes that a frame can carry to a browser client, in groups whose numbers are consecutive.
func (t table) Runs() (runs [][]code) {
	previous := -1
	for _, c := range t.Codes() {
		if c.Has("notInFrames") {
			continue
		}
		if c.Number != previous+1 {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], c)
		previous = c.Number
	}
	return runs
}

// Rows returns the codes in groups that share a text, which the first of each has.
func (s section) Rows() (rows [][]code) {
	for _, c := range s.Codes {
		if c.Text != "" {
			rows = append(rows, nil)
		}
		rows[len(rows)-1] = append(rows[len(rows)-1], c)
	}
	return rows
}

func (c code) Has(property string) bool { return slices.Contains(c.Is, property) }

// Mark returns the word by which the reference says whether a request may be sent again.
func (c code) Mark() string {
	switch {
	case c.Has("retryable"):
		return "retry"
	case c.Has("retryableOverHTTP"):
		return "HTTP retry"
	case c.Has("permanent"):
		return "permanent"
	}
	return ""
}

var markdownLink = regexp.MustCompile(`\[(.*?)\]\(.*?\)`)

// Comment returns the code's note, or else its text without Markdown.
func (c code) Comment() string {
	return strings.ReplaceAll(markdownLink.ReplaceAllString(cmp.Or(c.Note, c.Text), "$1"), "`", "")
}
