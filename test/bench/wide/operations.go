package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backend"
)

var valueSizes = []int{100, 64 << 10, 900 << 10}

// newValues returns a function that returns another value each time, which does not compress.
func newValues(size int) func() []byte {
	value := make([]byte, size)
	rand.Read(value)
	return func() []byte {
		rand.Read(value[:8])
		return value
	}
}

// last returns the error among the results of a call.
func last(results ...any) error {
	err, _ := results[len(results)-1].(error)
	return err
}

// onLogins prepares count logins of one user, each of the given size. The first has the cookie id.
func onLogins(ctx context.Context, s *stage, id string, count, bytes int, run func() error) (_ func() error, err error) {
	for i, cookie := 0, id; i < count && err == nil; i, cookie = i+1, rand.Text() {
		err = last(s.logins.Save(ctx, backend.Save{NewCookie: cookie, User: id, Value: newValues(bytes)(), TTL: time.Hour}))
	}
	return run, err
}

var loginOperations = []operation{
	{"login: load, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		return onLogins(ctx, s, id, 1, size/4*3, func() error { return last(s.logins.Load(ctx, id)) })
	}},
	{"login: save, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		value := newValues(size / 4 * 3)
		return onLogins(ctx, s, id, 1, 8, func() error {
			return last(s.logins.Save(ctx, backend.Save{Cookie: id, LoadedUser: id, User: id, Value: value(), TTL: time.Hour}))
		})
	}},
	{"login: list, logins", []int{5, 300}, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		return onLogins(ctx, s, id, size, 200, func() error { return last(s.logins.List(ctx, id)) })
	}},
}

var keyOperations = []operation{
	{"back end: Put, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session, value := s.backEnd.Session(id), newValues(size)
		return func() error { return session.Put(ctx, "k", value()) }, session.Open(ctx, backend.OpenOptions{})
	}},
	{"back end: Get, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session := s.backEnd.Session(id)
		err := session.Update(ctx, backend.Update{Open: true, Set: map[string][]byte{"k": newValues(size)()}})
		return func() error { return last(session.Get(ctx, "k")) }, err
	}},
	{"back end: Put beside a value, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session, value := s.backEnd.Session(id), newValues(100)
		err := session.Update(ctx, backend.Update{Open: true, Set: map[string][]byte{"other": newValues(size)()}})
		return func() error { return session.Put(ctx, "k", value()) }, err
	}},
	{"back end: Get beside a value, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session := s.backEnd.Session(id)
		err := session.Update(ctx, backend.Update{Open: true, Set: map[string][]byte{"k": {1}, "other": newValues(size)()}})
		return func() error { return last(session.Get(ctx, "k")) }, err
	}},
	{"client: Put, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session, err := s.client.Open(ctx, baton.OpenOptions{ID: id})
		value := newValues(size)
		return func() error { return last(session.Put(ctx, "k", value())) }, err
	}},
	{"client: Get, bytes", valueSizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
		session, err := s.client.Open(ctx, baton.OpenOptions{ID: id})
		if err == nil {
			err = last(session.Put(ctx, "k", newValues(size)()))
		}
		return func() error { return last(session.Get(ctx, "k")) }, err
	}},
	{"client: open, Put and destroy, bytes", valueSizes[:1], func(ctx context.Context, s *stage, _ string, size int) (func() error, error) {
		return func() error {
			session, err := s.client.Open(ctx, baton.OpenOptions{})
			if err != nil {
				return err
			}
			return errors.Join(last(session.Put(ctx, "k", newValues(size)())), session.Destroy(ctx))
		}, nil
	}},
}

// onRedisKey returns an operation on a key that fill has prepared. Both return a command without the key. n counts the runs.
func onRedisKey(name string, sizes []int, fill func(size int) []string, command func(size, n int) []string) operation {
	return operation{"Redis: " + name, sizes, func(_ context.Context, s *stage, id string, size int) (func() error, error) {
		send := func(words []string) error { return last(s.redis.Do(append([]string{words[0], id}, words[1:]...)...)) }
		n := 0
		return func() error {
			n++
			return send(command(size, n))
		}, send(fill(size))
	}}
}

func setString(size int) []string { return []string{"SET", string(newValues(size)())} }

// addElements returns a function for a command that adds so many elements, each after a number if withNumbers is set.
func addElements(command string, withNumbers bool) func(int) []string {
	return func(count int) []string {
		words := []string{command}
		for i := range count {
			if withNumbers {
				words = append(words, strconv.Itoa(i))
			}
			words = append(words, rand.Text())
		}
		return words
	}
}

var elementCounts = []int{10, 15_000}

var redisOperations = []operation{
	onRedisKey("GET, bytes", valueSizes, setString, func(int, int) []string { return []string{"GET"} }),
	onRedisKey("SET, bytes", valueSizes, setString, func(size, _ int) []string { return setString(size) }),
	onRedisKey("EXPIRE, bytes", valueSizes, setString, func(_, n int) []string { return []string{"EXPIRE", strconv.Itoa(1000 + n)} }),
	onRedisKey("HSET, fields", elementCounts, addElements("HSET", true), func(_, n int) []string {
		return []string{"HSET", "5", strconv.Itoa(n)}
	}),
	onRedisKey("ZADD, members", elementCounts, addElements("ZADD", true), func(_, n int) []string {
		return []string{"ZADD", strconv.Itoa(n), "member"}
	}),
	onRedisKey("RPUSH, elements", elementCounts, addElements("RPUSH", false), func(int, int) []string { return []string{"RPUSH", "x"} }),
}

// appOperations returns the operations of app.ts or app.py. Each method gets the size as its input.
func appOperations(language string) (ops []operation) {
	stateSizes, counts := []int{10, 500, 5000}, []int{1, 100}
	for _, m := range []struct {
		name, fill, method string
		sizes              []int
	}{
		{"call beside a field, items", "fill", "visit", stateSizes},
		{"query beside a field, items", "fill", "visits", stateSizes},
		{"edit in a field, items", "fill", "edit", stateSizes},
		{"parallel gets, items", "put", "get", counts},
		{"sets, items", "put", "put", counts},
		{"pushes", "visit", "push", counts},
		{"alarms set", "visit", "alarm", counts},
		{"messages to itself", "visit", "tell", []int{1, 20}},
		{"listing, tags", "visit", "tag", []int{1, 8}},
		{"workflow, steps", "visit", "work", []int{1, 20}},
	} {
		ops = append(
			ops,
			operation{language + ": " + m.name, m.sizes, func(ctx context.Context, s *stage, id string, size int) (func() error, error) {
				session, input := s.backEnd.Session(language+":"+id), fmt.Append(nil, size)
				run := func() error { return last(session.Call(ctx, m.method, input)) }
				switch m.method {
				case "visits", "get":
					run = func() error { return last(session.Query(ctx, m.method, input)) }
				case "work", "tell":
					run = func() error { return callAndAwait(ctx, session, m.method, input) }
				}
				return run, errors.Join(session.Open(ctx, backend.OpenOptions{}), last(session.Call(ctx, m.fill, input)))
			}},
		)
	}
	return ops
}

// callAndAwait calls a method that starts work, and returns the visits that the session will have afterwards. It waits for those,
// and its queries count in the result.
func callAndAwait(ctx context.Context, session backend.Session, method string, input []byte) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	want, err := session.Call(ctx, method, input)
	for got := (baton.Reply{}); err == nil && string(got.Payload) != string(want.Payload); {
		time.Sleep(20 * time.Millisecond)
		got, err = session.Query(ctx, "visits", input)
	}
	return err
}
