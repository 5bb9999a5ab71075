package keyspace

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// Only a repeated relative TTL lets a key live longer than was asked for.
func TestTTLsAreExact(t *testing.T) {
	const day = 24 * 3600 * second
	in := func(us uint64, flags uint32) *wire.KeyOp {
		return &wire.KeyOp{Kind: expire, Key: []byte("k"), TtlUs: us, Flags: flags}
	}
	at := func(us, deadline uint64, flags uint32) *wire.KeyOp {
		o := in(us, flags)
		o.DeadlineMs = deadline
		return o
	}
	for name, c := range map[string]struct {
		ops          []*wire.KeyOp // one in a second
		lives, shown uint64
	}{
		"the first":             {[]*wire.KeyOp{in(30*day, 0)}, 30 * day, 30 * day},
		"a shorter one":         {[]*wire.KeyOp{in(1000*second, 0), in(950*second, 0)}, 950 * second, 950 * second},
		"a longer one":          {[]*wire.KeyOp{in(1000*second, 0), in(1090*second, 0)}, 1090 * second, 1090 * second},
		"deadlines":             {[]*wire.KeyOp{at(day, 5, 0), at(day, 1005, 0)}, day, day},
		"a refresh":             {[]*wire.KeyOp{in(100*second, 0), in(100*second, 0)}, 110 * second, 100 * second},
		"a long refresh":        {[]*wire.KeyOp{in(30*day, 0), in(30*day, 0)}, 30*day + slackMaxUS, 30 * day},
		"GT behind a refresh":   {[]*wire.KeyOp{in(100*second, 0), in(100*second, 0), in(105*second, ExpireLater)}, 105 * second, 105 * second},
		"LT behind a refresh":   {[]*wire.KeyOp{in(100*second, 0), in(100*second, 0), in(105*second, ExpireEarlier)}, 109 * second, 100 * second},
		"GT with same deadline": {[]*wire.KeyOp{at(day, 5, 0), at(day, 5, ExpireLater)}, day - second, day - second},
	} {
		w := newWorld(t)
		w.write(op(set, "k", "v"))
		for _, o := range c.ops {
			w.now += second
			w.write(o)
		}
		w.reload()
		lives, shown := uint64At(mustFind(w, "k"), atExpires)-w.now, uint64(w.query(op(ttl, "k")).GetNumber())*1000
		if lives != c.lives || shown != c.shown {
			t.Errorf("%s: the key lives for %d s, and TTL shows %d", name, lives/second, shown/second)
		}
	}
}
