package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// item is padded, so that a session soon has more items than fit a page, or one piece of a handoff.
type item struct{ Value, Padding string }

var (
	theList = handlers.List[item]("list")
	theMap  = handlers.Map[string]("map")
	padding = strings.Repeat(".", 4<<10)
)

func handleItems(m *handlers.Mux) {
	m.Handle(control.Append, func(tx *handlers.Tx, value []byte) ([]byte, error) {
		n, err := theList.Append(tx, item{string(value), padding})
		return fmt.Append(nil, n), err
	})
	m.Handle(control.Trim, func(tx *handlers.Tx, upTo []byte) ([]byte, error) {
		n, err := strconv.ParseInt(string(upTo), 10, 64)
		for more := true; more && err == nil; {
			more, err = theList.Trim(tx, n)
		}
		return nil, err
	})
	m.Handle(control.SetItem, func(tx *handlers.Tx, payload []byte) ([]byte, error) {
		key, value, _ := strings.Cut(string(payload), "=")
		return nil, theMap.Set(tx, key, value)
	})
	m.Handle(control.DeleteItem, func(tx *handlers.Tx, key []byte) ([]byte, error) {
		had, err := theMap.Delete(tx, string(key))
		return fmt.Append(nil, had), err
	})
	m.Handle(control.ClearMap, func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, theMap.Clear(tx) })
	m.HandleRead(control.Look, look)
	m.HandleRead(control.ListAfter, func(v *handlers.View, after []byte) ([]byte, error) {
		n, err := strconv.ParseInt(string(after), 10, 64)
		if err != nil {
			return nil, err
		}
		return appendItems(nil, v, handlers.Span{After: n})
	})
}

func appendItems(text []byte, v *handlers.View, s handlers.Span) ([]byte, error) {
	page, err := theList.Read(v, s)
	for _, it := range page.Items {
		text = fmt.Appendf(text, " %d=%s", it.Number, it.Value.Value)
	}
	return text, err
}

func look(v *handlers.View, _ []byte) ([]byte, error) {
	length, err1 := theList.Len(v)
	last, err2 := theList.Last(v)
	text, err3 := appendItems(fmt.Appendf(nil, "%d %d", length, last), v, handlers.Span{Limit: control.LookItems, Reverse: true})
	page, err4 := theMap.Read(v, handlers.Range{})
	text = append(text, " |"...)
	for _, it := range page.Items {
		text = fmt.Appendf(text, " %s=%s", it.Key, it.Value)
	}
	return text, cmp.Or(err1, err2, err3, err4)
}
