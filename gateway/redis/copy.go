package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// OnConflict says what a copy does with the target's matching keys that the source lacks, or has with another value.
type OnConflict int

const (
	// FailOnConflict copies nothing if there are such keys, or if the target has some of the source's keys and lacks others,
	// which it may have deleted.
	FailOnConflict OnConflict = iota
	// KeepTarget leaves all keys of the target as they are.
	KeepTarget
	// ReplaceTarget overwrites such keys. It deletes those that the source lacks once all others have arrived.
	ReplaceTarget
)

// CopyConfig describes a copy between two servers. Nobody may change the matching keys while it runs.
type CopyConfig struct {
	From, To   Remote
	Match      string // a pattern of SCAN
	OnConflict OnConflict
	// Shard allows a server to be a primary of a Redis Cluster. The copy then ignores the keys of the other shards.
	Shard bool
	// Progress, if set, gets the number of keys that were copied so far.
	Progress func(copied int)
}

// Copied counts the keys of a copy by their outcomes.
type Copied struct {
	Copied  int `json:"copied"`
	Kept    int `json:"kept"`
	Deleted int `json:"deleted"`
	// Problems has the keys that have made the copy fail.
	Problems []CopyProblem `json:"problems,omitempty"`
}

// CopyProblem is one reason why a copy has failed, with the number of keys that it concerns and a few of their names.
type CopyProblem struct {
	Problem  string   `json:"problem"`
	Keys     int      `json:"keys"`
	Examples []string `json:"examples"`
}

// The errors of CopyKeys that come with Copied.Problems.
var (
	ErrConflict   = errors.New("the target has keys that differ from the source, so nothing was copied")
	ErrIncomplete = errors.New("the copy is incomplete")
)

const (
	// copyWorkers is how many pages are copied at once. Their writes share the target's commits.
	copyWorkers = 8
	pageKeys    = 200
	// expiryTolerance is by how much a key and its copy may differ in their ends, beside a hundredth of the TTL.
	expiryTolerance = 3 * time.Second
	// problemsMax and examplesMax bound Copied.Problems.
	problemsMax, examplesMax = 20, 3

	problemOtherValue = "the target has another value"
	problemSurplus    = "only the target has them"
	problemMissing    = "the target lacks them and has others: they have ended there, or a copy was interrupted"
	problemExpiry     = "the target has lost them, or has another expiry: stop the application, and check the target's maxmemory"
	problemChanged    = "they changed in the source during the copy: stop the application first"
)

// copier is the state of one copy.
type copier struct {
	CopyConfig

	mu     sync.Mutex
	result Copied
	// seen has the source's keys as they were copied.
	seen    map[string]fingerprint
	surplus [][]byte // the keys that only the target has
	// targetHasKeys is set if the target had one of the source's keys before the copy.
	targetHasKeys bool
}

// CopyKeys copies the matching keys with their remaining TTLs. It succeeds only if there are some, all have arrived or
// expired, and the source has not changed meanwhile. Each key is written atomically, so KeepTarget continues a copy that was
// interrupted. It keeps the names of all keys in memory.
func CopyKeys(ctx context.Context, cfg CopyConfig) (Copied, error) {
	c := &copier{CopyConfig: cfg, seen: map[string]fingerprint{}}
	err := c.run(ctx)
	return c.result, err
}

func (c *copier) run(ctx context.Context) error {
	if c.OnConflict != KeepTarget {
		if err := c.forEachPage(ctx, c.To, c.comparePage); err != nil {
			return err
		}
		if c.targetHasKeys {
			if err := c.forEachPage(ctx, c.From, c.findMissing); err != nil {
				return err
			}
		}
		if len(c.result.Problems) > 0 {
			return ErrConflict
		}
	}
	if err := c.forEachPage(ctx, c.From, c.copyPage); err != nil {
		return err
	}
	if err := c.verify(ctx); err != nil {
		return err
	}
	mayBeEmpty := c.Shard && len(c.surplus) == 0
	switch {
	case len(c.result.Problems) > 0:
		return ErrIncomplete
	case len(c.seen) == 0 && !mayBeEmpty:
		return fmt.Errorf("no key in database %d of %s matches %q: check the pattern and the database", c.From.DB, c.From.Addr, c.Match)
	}
	return c.deleteSurplus(ctx)
}

// dialBoth returns connections that close when ctx ends.
func (c *copier) dialBoth(ctx context.Context) (source, target *copyLink, err error) {
	if source, err = dialForCopy(ctx, c.From, c.Shard); err != nil {
		return nil, nil, err
	}
	if target, err = dialForCopy(ctx, c.To, c.Shard); err != nil {
		return nil, nil, err
	}
	if id := source.info["run_id"]; id != "" && id == target.info["run_id"] {
		return nil, nil, fmt.Errorf("%s and %s are the same server: check both addresses", c.From.Addr, c.To.Addr)
	}
	return source, target, nil
}

// forEachPage lists the matching keys of a server, and calls handle for several pages at once. A key may come twice.
func (c *copier) forEachPage(ctx context.Context, of Remote, handle func(source, target *copyLink, keys [][]byte) error) error {
	workers, ctx := errgroup.WithContext(ctx)
	pages := make(chan [][]byte)
	workers.Go(func() error {
		defer close(pages)
		l, err := dialForCopy(ctx, of, c.Shard)
		if err != nil {
			return err
		}
		return l.scan(ctx, c.Match, pages)
	})
	for range copyWorkers {
		workers.Go(func() error {
			source, target, err := c.dialBoth(ctx)
			if err != nil {
				return err
			}
			for keys := range pages {
				if err := handle(source, target, keys); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return workers.Wait()
}

// comparePage finds the conflicts among some keys of the target.
func (c *copier) comparePage(source, target *copyLink, keys [][]byte) error {
	wanted, errSource := source.readKeys(keys)
	present, errTarget := target.readKeys(keys)
	if err := errors.Join(errSource, errTarget); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, key := range keys {
		switch want, have := wanted[i], present[i]; {
		case want.problem != "", have.isAbsent(): // copyPage reports the problem, unless the key is of another shard
		case c.OnConflict == ReplaceTarget:
			if want.isAbsent() {
				c.surplus = append(c.surplus, key)
			}
		case want.isAbsent():
			if !endsSoon(have.end) {
				c.addProblem(problemSurplus, key)
			}
		case want.fingerprint().hash != have.fingerprint().hash:
			c.addProblem(problemOtherValue, key)
		default:
			c.targetHasKeys = true
		}
	}
	return nil
}

// findMissing reports those among some keys of the source that the target lacks.
func (c *copier) findMissing(_, target *copyLink, keys [][]byte) error {
	exists, err := target.exchange(commandForEach("EXISTS", keys))
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, key := range keys {
		if string(exists[i].text) == "0" {
			c.addProblem(problemMissing, key)
		}
	}
	return nil
}

// copyPage copies some keys of the source. It also writes those that the target has already, whose TTLs may be out of date.
func (c *copier) copyPage(source, target *copyLink, keys [][]byte) error {
	entries, err := source.readKeys(keys)
	if err != nil {
		return err
	}
	exists := make([]reply, len(keys))
	if c.OnConflict == KeepTarget || target.isShard() {
		if exists, err = target.exchange(commandForEach("EXISTS", keys)); err != nil {
			return err
		}
	}
	entries = c.chooseWrites(entries, exists)
	if err := target.writeKeys(entries); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range entries {
		if e.problem != "" {
			c.addProblem(e.problem, e.key)
			continue
		}
		f := c.seen[string(e.key)]
		f.isWritten = true
		c.seen[string(e.key)] = f
		c.result.Copied++
	}
	if c.Progress != nil {
		c.Progress(c.result.Copied)
	}
	return nil
}

// chooseWrites records entries as seen, and returns those that must be written. exists has the target's replies to EXISTS.
func (c *copier) chooseWrites(entries []*entry, exists []reply) (chosen []*entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range entries {
		if _, isRepeat := c.seen[string(e.key)]; isRepeat || e.isAbsent() {
			continue
		}
		c.seen[string(e.key)] = e.fingerprint()
		switch {
		case c.Shard && exists[i].isError("MOVED"):
		case c.OnConflict == KeepTarget && string(exists[i].text) == "1":
			c.result.Kept++
		case e.problem != "":
			c.addProblem(e.problem, e.key)
		default:
			chosen = append(chosen, e)
		}
	}
	return chosen
}

// verify reads both servers again. It reports the keys that have changed in the source since they were copied, and those that
// the target lacks, or has with another expiry.
func (c *copier) verify(ctx context.Context) error {
	if err := c.forEachPage(ctx, c.From, c.verifyPage); err != nil {
		return err
	}
	for key, f := range c.seen {
		if !f.isVerified && !endsSoon(f.end) {
			c.addProblem(problemChanged, []byte(key))
		}
	}
	return nil
}

func (c *copier) verifyPage(source, target *copyLink, keys [][]byte) error {
	began := time.Now()
	ttls, errTarget := target.exchange(commandForEach("PTTL", keys))
	entries, errSource := source.readKeys(keys)
	if err := errors.Join(errSource, errTarget); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range entries {
		f := c.seen[string(e.key)]
		switch {
		case e.isAbsent(), f.isVerified:
			continue
		case f.hash != e.fingerprint().hash:
			c.addProblem(problemChanged, e.key)
		case f.isWritten && !e.endsWith(ttls[i], began):
			c.addProblem(problemExpiry, e.key)
		}
		f.isVerified = true
		c.seen[string(e.key)] = f
	}
	return nil
}

func (c *copier) deleteSurplus(ctx context.Context) error {
	target, err := dialForCopy(ctx, c.To, c.Shard)
	if err != nil {
		return err
	}
	defer target.Close()
	surplus := slices.DeleteFunc(c.surplus, func(key []byte) bool { return c.seen[string(key)].isVerified })
	for keys := range slices.Chunk(surplus, pageKeys) {
		replies, err := target.exchange(commandForEach("DEL", keys))
		if err != nil {
			return err
		}
		for _, r := range replies {
			if err := r.err(); err != nil {
				return fmt.Errorf("%s: DEL: %w", target.addr, err)
			}
			c.result.Deleted++
		}
	}
	return nil
}

// addProblem counts a key. c.mu is held.
func (c *copier) addProblem(problem string, key []byte) {
	find := func() int {
		return slices.IndexFunc(c.result.Problems, func(p CopyProblem) bool { return p.Problem == problem })
	}
	if find() < 0 && len(c.result.Problems) >= problemsMax {
		problem = "other problems"
	}
	if find() < 0 {
		c.result.Problems = append(c.result.Problems, CopyProblem{Problem: problem})
	}
	p := &c.result.Problems[find()]
	if p.Keys++; p.Keys <= examplesMax {
		p.Examples = append(p.Examples, string(key))
	}
}

func endsSoon(end time.Time) bool { return !end.IsZero() && time.Until(end) < expiryTolerance }
