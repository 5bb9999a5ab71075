package codec

import (
	"reflect"
	"slices"
	"time"
)

// JSON writes a time's offset without its seconds, so a time in a zone such as Amsterdam's before 1937 comes back as
// another instant. The text does not show that, and decoding each value that has a time would slow down most writes.

var timeType = reflect.TypeFor[time.Time]()

// offsetTest reports whether a value has a time whose offset is not a whole number of minutes.
type offsetTest func(reflect.Value) bool

// newOffsetTest returns the test for a type that has no other need for a check, so the type does not contain itself. It
// returns nil if the type has no times.
func newOffsetTest(t reflect.Type) offsetTest {
	if t == timeType {
		return func(v reflect.Value) bool {
			at, _ := reflect.TypeAssert[time.Time](v)
			_, offset := at.Zone()
			return offset%60 != 0
		}
	}
	switch t.Kind() {
	case reflect.Struct:
		return newOffsetTestOfFields(t)
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if test := newOffsetTest(t.Elem()); test != nil {
			return test.matchesElement
		}
	}
	return nil
}

func newOffsetTestOfFields(t reflect.Type) offsetTest {
	var tests []offsetTest
	for i := range t.NumField() {
		if name, isInlined := nameField(t.Field(i)); name == "" && !isInlined {
			continue
		}
		if test := newOffsetTest(t.Field(i).Type); test != nil {
			tests = append(tests, func(v reflect.Value) bool { return test(v.Field(i)) })
		}
	}
	if tests == nil {
		return nil
	}
	return func(v reflect.Value) bool {
		return slices.ContainsFunc(tests, func(test offsetTest) bool { return test(v) })
	}
}

// matchesElement applies the test to what a pointer, a slice, an array or a map contains.
func (test offsetTest) matchesElement(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		return !v.IsNil() && test(v.Elem())
	case reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem()
		for entries := v.MapRange(); entries.Next(); {
			element.SetIterValue(entries)
			if test(element) {
				return true
			}
		}
	default:
		for i := range v.Len() {
			if test(v.Index(i)) {
				return true
			}
		}
	}
	return false
}

// isOtherInstant reports whether original is a time, and back another instant.
func isOtherInstant(original, back reflect.Value) bool {
	return original.Type() == timeType && !original.Interface().(time.Time).Equal(back.Interface().(time.Time))
}
