package main

import (
	"fmt"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// ranPrefix is before the names of the alarms that have run.
const ranPrefix = "ran/"

// remind sets an alarm. Its payload is when it is due by the machine's clock, which has no
// faults.
func remind(tx *handlers.Tx, payload []byte) ([]byte, error) {
	var r control.Reminder
	if err := r.Decode(payload); err != nil {
		return nil, err
	}
	return nil, tx.SetAlarm(r.Name, time.Now().Add(r.After), strconv.AppendInt(nil, r.Due, 10))
}

// remember adds how late an alarm is, each time that it takes effect.
func remember(tx *handlers.Tx, name string, payload []byte) error {
	due, err := strconv.ParseInt(string(payload), 10, 64)
	if err != nil {
		return err
	}
	ran, _ := tx.Get(ranPrefix + name)
	return tx.Put(ranPrefix+name, fmt.Appendf(nil, "%s %d", ran, time.Now().UnixNano()-due))
}

// reminded returns the alarms that have run, one a line.
func reminded(v *handlers.View, _ []byte) (out []byte, err error) {
	for name, late := range v.Scan(ranPrefix, "") {
		out = fmt.Appendf(out, "%s%s\n", name[len(ranPrefix):], late)
	}
	return out, nil
}
