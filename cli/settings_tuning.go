package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
)

const tuningHelp = `Behaviour of the nodes:
  target-voters        how many servers of each cell vote; further ones follow, as spares. At first three, or as many as
                       have formed the cell. A lower number takes no vote from a running node
  replace-dead-after   how long a node must be dead before a spare gets its vote and the cluster forgets it, or never;
                       at first 5m
  spread               on, at first: sessions move gradually to nodes that have less than their share; or off
  sleep-after          how long a session is idle before it sleeps without an owner, or never; at first 1m
  handler-timeout      the time limit of one run of a handler, or none; at first 10s
  user-rate            the work that one user, or the anonymous clients of one address, may cause at a node in a second,
                       as bytes of calls, or none; at first 2MiB. A client keeps its rate until it attaches again
  confirmed-reads      on: a quorum confirms every read, for machines that a hypervisor stops without
                       their noticing; at first off
`

// addTuning adds the cluster's values, and own in place of those that are not set.
func (list *settingList) addTuning(set, own admin.Tuning) {
	for _, s := range []struct{ name, set, own string }{
		{"target-voters", formatVoters(set.TargetVoters), formatVoters(own.TargetVoters)},
		{"replace-dead-after", formatPeriod(set.ReplaceDeadAfterUS, "never"), formatPeriod(own.ReplaceDeadAfterUS, "never")},
		{"spread", formatSwitch(set.Spread), formatSwitch(own.Spread)},
		{"sleep-after", formatPeriod(set.SleepAfterUS, "never"), formatPeriod(own.SleepAfterUS, "never")},
		{"handler-timeout", formatPeriod(set.HandlerTimeoutUS, "none"), formatPeriod(own.HandlerTimeoutUS, "none")},
		{"user-rate", formatUserRate(set.UserRate), formatUserRate(own.UserRate)},
		{"confirmed-reads", formatSwitch(set.ConfirmedReads), formatSwitch(own.ConfirmedReads)},
	} {
		list.add(s.name, cmp.Or(s.set, s.own+" (not set)"))
	}
}

// The functions that format a field of an admin.Tuning return "" if that field is not set.

func formatVoters(n uint32) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

func formatPeriod(us int64, off string) string {
	switch {
	case us == 0:
		return ""
	case us < 0:
		return off
	}
	return (time.Duration(us) * time.Microsecond).String()
}

func formatUserRate(rate int64) string {
	switch {
	case rate == 0:
		return ""
	case rate < 0:
		return "none"
	}
	return formatSize(uint64(rate))
}

func formatSwitch(on *bool) string {
	switch {
	case on == nil:
		return ""
	case *on:
		return "on"
	}
	return "off"
}

// addTuningChange parses the value of one field of t. The cluster checks its range.
func addTuningChange(t *admin.Tuning, name, value string) (err error) {
	switch name {
	case "target-voters":
		t.TargetVoters, err = parseVoters(value)
	case "replace-dead-after":
		t.ReplaceDeadAfterUS, err = parsePeriod(value)
	case "spread":
		t.Spread, err = parseSwitch(value)
	case "sleep-after":
		t.SleepAfterUS, err = parsePeriod(value)
	case "handler-timeout":
		t.HandlerTimeoutUS, err = parsePeriod(value)
	case "user-rate":
		t.UserRate, err = parseUserRate(value)
	case "confirmed-reads":
		t.ConfirmedReads, err = parseSwitch(value)
	default:
		err = errUnknownSetting
	}
	return err
}

func parseVoters(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("invalid number %q: for example 5", text)
	}
	return uint32(n), nil
}

// parsePeriod returns a duration in microseconds, or -1 for "never", "none" and a negative duration.
func parsePeriod(text string) (int64, error) {
	if d, _ := input.Duration(text); d < 0 || text == "never" || text == "none" {
		return -1, nil
	}
	return parseMicros(text, "30s")
}

// parseUserRate returns a number of bytes, or -1 for "none".
func parseUserRate(text string) (int64, error) {
	if text == "none" {
		return -1, nil
	}
	n, err := parseSize(text)
	return int64(n), err
}

func parseSwitch(text string) (*bool, error) {
	isOn, err := input.Bool(text)
	if err != nil {
		return nil, errors.New("want on or off")
	}
	return &isOn, nil
}
