package scsstore

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/backend"
)

var errIndependentUser = errors.New("scsstore: the result of User depends on a value in Independent: remove that value from Independent")

// contents is a decoded login, divided as it is stored. Each independent field holds the encoding of a login with only that value.
type contents struct {
	deadline       time.Time
	values, fields map[string]any
	// encoded is the encoding of deadline and values, or nil.
	encoded []byte
}

func (c contents) all() map[string]any {
	all := map[string]any{}
	maps.Copy(all, c.values)
	maps.Copy(all, c.fields)
	return all
}

// isSame compares decoded values, because gob encodes the same map differently each time.
func isSame(a, b map[string]any) bool { return maps.EqualFunc(a, b, reflect.DeepEqual) }

// surelyDiffer reports whether values have changed since shallow was copied from them. It ignores whatever a request can change in
// place, because that changes in the copy too. shallow may be nil.
func surelyDiffer(shallow, values map[string]any) bool {
	return shallow != nil && !maps.EqualFunc(shallow, values, func(a, b any) bool {
		switch before, after := reflect.ValueOf(a), reflect.ValueOf(b); {
		case before.Kind() != after.Kind():
			return false
		case before.Kind() == reflect.Slice:
			return before.Len() == after.Len()
		case before.Kind() == reflect.String, before.Kind() == reflect.Bool, before.CanInt(), before.CanUint():
			return a == b
		}
		return true
	})
}

// decode returns the contents of a stored login, or nothing if l has no value.
func (s *Store) decode(l *backend.Login) (c contents, err error) {
	if l.Value == nil {
		return c, nil
	}
	c.fields = map[string]any{}
	c.deadline, c.values, err = s.manager.Codec.Decode(l.Value)
	for _, field := range l.Fields {
		_, one, fieldErr := s.manager.Codec.Decode(field)
		err = errors.Join(err, fieldErr)
		maps.Copy(c.fields, one)
	}
	return c, err
}

// join returns a stored login as scs would have encoded it. It also returns the login's contents if it had to decode them.
func (s *Store) join(l *backend.Login) (data []byte, _ *contents, _ error) {
	if len(l.Fields) == 0 {
		return l.Value, nil, nil
	}
	c, err := s.decode(l)
	if err == nil {
		data, err = s.manager.Codec.Encode(c.deadline, c.all())
	}
	return data, &c, err
}

// split decodes what scs has encoded, and returns it with its user.
func (s *Store) split(data []byte) (c contents, user string, _ error) {
	deadline, values, err := s.manager.Codec.Decode(data)
	if err != nil {
		return c, "", err
	}
	if c, user, err = s.divide(deadline, values); len(c.fields) == 0 {
		c.encoded = data
	}
	return c, user, err
}

// divide takes the independent fields out of values.
func (s *Store) divide(deadline time.Time, values map[string]any) (c contents, user string, _ error) {
	c.deadline, c.values = deadline, values
	user = s.cfg.User(c.values)
	c.fields = map[string]any{}
	for name, value := range c.values {
		if slices.ContainsFunc(s.cfg.Independent, func(pattern string) bool { return matches(pattern, name) }) {
			c.fields[name] = value
			delete(c.values, name)
		}
	}
	if len(c.fields) > 0 && s.cfg.User(c.values) != user {
		return c, user, errIndependentUser
	}
	return c, user, nil
}

func matches(pattern, name string) bool {
	prefix, isPrefix := strings.CutSuffix(pattern, "*")
	return name == pattern || isPrefix && strings.HasPrefix(name, prefix)
}

// encodeChange adds to a save what takes a login from before to after. withValue adds the value even if it is the same. A name
// that a deploy has added to Config.Independent, or removed, thus leaves its former place.
func (s *Store) encodeChange(save *backend.Save, before, after contents, withValue bool) (err error) {
	if save.NewCookie != "" || save.User != save.LoadedUser { // the node replaces everything then
		before, withValue = contents{}, true
	}
	if withValue || !after.deadline.Equal(before.deadline) || !isSame(after.values, before.values) {
		if save.Value = after.encoded; save.Value == nil {
			save.Value, err = s.manager.Codec.Encode(after.deadline, after.values)
		}
		save.TTL = max(s.manager.IdleTimeout, 0)
		save.Deadline = time.UnixMilli(after.deadline.UnixMilli() + 1) // never the zero time
	}
	save.Fields = map[string][]byte{}
	for name := range before.fields {
		save.Fields[name] = nil
	}
	for name, value := range after.fields {
		if former, ok := before.fields[name]; ok && reflect.DeepEqual(value, former) {
			delete(save.Fields, name)
		} else if err == nil {
			save.Fields[name], err = s.manager.Codec.Encode(time.Time{}, map[string]any{name: value})
		}
	}
	return err
}
