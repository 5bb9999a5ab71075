package lua

import "math"

// Table is a Lua table. The values for the keys 1, 2, 3, … are in list, whose last value is not nil.
//
// In Lua the length of a list with gaps, and the order of all other keys, depend on how the table
// was built. Such uses abort a script.
type Table struct {
	list   []Value
	fields map[Value]Value
	gaps   int // nil values in list
	sparse int // positive integers among the keys of fields
	// scattered is set if the list was not built in order, so Lua may not iterate it in order.
	scattered bool
	shrunk    bool // a key was removed, so next may be given a key that is gone
	// library is the name of a read-only library table, which may have more fields in Redis.
	library string
}

// NewList returns a table with the values at the keys 1, 2, 3, …. No value may be nil.
func NewList(values ...Value) *Table { return &Table{list: values} }

// NewLibrary returns a read-only table. A script that reads another field is aborted.
func NewLibrary(name string, values map[string]Value) *Table {
	t := &Table{fields: make(map[Value]Value, len(values)), library: name}
	for field, v := range values {
		t.fields[field] = v
	}
	return t
}

// Get returns the value of a key, nil if there is none.
func (t *Table) Get(key Value) Value {
	if n, ok := asListIndex(key); ok && n <= float64(len(t.list)) {
		return t.list[int(n)-1]
	}
	return t.fields[key]
}

// asListIndex returns key as a number, and reports whether it is a positive integer.
func asListIndex(key Value) (float64, bool) {
	n, ok := key.(float64)
	return n, ok && n >= 1 && n == math.Trunc(n)
}

// Set sets the value of a key. A nil removes it.
func (t *Table) Set(key, v Value) {
	n, positive := asListIndex(key)
	t.shrunk = t.shrunk || v == nil
	switch {
	case key == nil || n != n:
		Fail("a key of a table is nil or NaN")
	case t.library != "":
		Fail("Attempt to modify a readonly table")
	case positive && n <= float64(len(t.list)):
		t.setListElement(int(n)-1, v)
	case positive && n == float64(len(t.list)+1) && v != nil:
		t.list = append(t.list, v)
		for next := n + 1; t.fields[next] != nil; next++ {
			t.list, t.scattered = append(t.list, t.fields[next]), true
			t.setField(next, nil)
		}
	default:
		t.setField(key, v)
	}
}

func (t *Table) setListElement(i int, v Value) {
	if t.list[i] == nil {
		t.gaps--
	}
	t.list[i] = v
	if v == nil {
		t.gaps++
	}
	for n := len(t.list); n > 0 && t.list[n-1] == nil; n-- {
		t.list = t.list[:n-1]
		t.gaps--
	}
}

func (t *Table) setField(key, v Value) {
	before := len(t.fields)
	switch {
	case v == nil:
		delete(t.fields, key)
	case t.fields == nil:
		t.fields = map[Value]Value{key: v}
	default:
		t.fields[key] = v
	}
	if _, positive := asListIndex(key); positive {
		t.sparse += len(t.fields) - before
	}
}

// length implements Lua's # operator.
func (t *Table) length() int {
	if t.gaps+t.sparse > 0 {
		Abort(ReasonTableOrder, "the length of a list with gaps is not supported")
	}
	return len(t.list)
}

// luaNext implements Lua's next function, for lists and for tables with one key.
func (r *run) luaNext(args []Value) []Value {
	t, after := tableArg(args), ValueAt(args, 1)
	if size := len(t.list) - t.gaps + len(t.fields); size > 1 && (len(t.fields) > 0 || t.scattered) {
		Abort(ReasonTableOrder, "pairs and next are supported only for lists: the order of other keys is not that of Redis")
	}
	from, inList := asListIndex(after)
	if after != nil && t.Get(after) == nil && !t.shrunk {
		Fail("invalid key to 'next'")
	}
	for i := int(min(from, float64(len(t.list)))); (inList || after == nil) && i < len(t.list); i++ {
		r.chargeSteps(1)
		if t.list[i] != nil {
			return []Value{float64(i + 1), t.list[i]}
		}
	}
	if after == nil {
		r.chargeSteps(100) // the map may once have been large
		for key, v := range t.fields {
			return []Value{key, v}
		}
	}
	return []Value{nil}
}
