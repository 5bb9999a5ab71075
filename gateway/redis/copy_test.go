package redis

import (
	"errors"
	"fmt"
	"testing"
)

// copyFixture has two servers. The copies with a real Redis are tested in test/redis.
type copyFixture struct {
	*testing.T
	CopyConfig
	source, target *testClient
}

func newCopyFixture(t *testing.T, target *memory) *copyFixture {
	_, from := start(t, Config{Store: newMemory()})
	_, to := start(t, Config{Store: target})
	return &copyFixture{t, CopyConfig{From: Remote{Addr: from}, To: Remote{Addr: to}, Match: "s:*"}, dial(t, from), dial(t, to)}
}

func (f *copyFixture) want(onConflict OnConflict, result string, wantErr error) {
	f.Helper()
	f.OnConflict = onConflict
	if got, err := CopyKeys(f.Context(), f.CopyConfig); fmt.Sprint(got) != result || !errors.Is(err, wantErr) {
		f.Fatalf("got %v, %v; want %s, %v", got, err, result, wantErr)
	}
}

func TestCopyCanBeRepeated(t *testing.T) {
	f := newCopyFixture(t, newMemory())
	f.source.talk("SET s:1 a EX 1000 => +OK\nHSET s:2 f v g w => :2\nEXPIRE s:2 1000 => :1\nSADD s:3 a b => :2\n" +
		"RPUSH s:4 b a b => :3\nZADD s:5 2.5 a -inf b => :2\nSET other c => +OK")
	f.target.talk("SET s:ending x PX 100 => +OK")
	for range 2 {
		f.want(FailOnConflict, "{5 0 0 []}", nil)
		f.target.talk("MGET s:1 other => *[a nil]\nPERSIST s:1 => :1\nHGETALL s:2 => *[f v g w]\nPERSIST s:2 => :1\nTTL s:3 => :-1\n" +
			"LRANGE s:4 0 9 => *[b a b]\nZRANGE s:5 0 9 WITHSCORES => *[b -inf a 2.5]")
	}
}

func TestCopyBringsNoEndedKeyBack(t *testing.T) {
	f := newCopyFixture(t, newMemory())
	f.source.talk("MSET s:ada 1 s:bob 1 => +OK")
	f.want(FailOnConflict, "{2 0 0 []}", nil)
	f.target.talk("DEL s:bob => :1")
	f.want(FailOnConflict, "{0 0 0 [{"+problemMissing+" 1 [s:bob]}]}", ErrConflict)
	f.target.talk("EXISTS s:bob => :0")
}

func TestCopyWithConflicts(t *testing.T) {
	f := newCopyFixture(t, newMemory())
	f.source.talk("SET s:new 1 => +OK\nRPUSH s:list a b => :2")
	f.target.talk("RPUSH s:list b a => :2\nSET other 1 => +OK")
	f.want(FailOnConflict, "{0 0 0 [{"+problemOtherValue+" 1 [s:list]}]}", ErrConflict)
	f.target.talk("RENAME s:list s:gone => +OK")
	f.want(FailOnConflict, "{0 0 0 [{"+problemSurplus+" 1 [s:gone]}]}", ErrConflict)
	f.target.talk("EXISTS s:new => :0\nSET s:list text => +OK")
	f.want(KeepTarget, "{1 1 0 []}", nil)
	f.target.talk("GET s:list => text")
	f.want(ReplaceTarget, "{2 0 1 []}", nil)
	f.target.talk("LRANGE s:list 0 9 => *[a b]\nEXISTS s:gone => :0\nGET other => 1")
}

func TestReplacingDeletesOnlyAfterACompleteCopy(t *testing.T) {
	small := newMemory()
	small.budget = 10_000
	f := newCopyFixture(t, small)
	f.target.talk("SET s:gone 1 => +OK")
	f.OnConflict = ReplaceTarget
	if _, err := CopyKeys(t.Context(), f.CopyConfig); err == nil {
		t.Error("an empty source was accepted")
	}
	f.source.do("MSET", "s:small", "1", "s:large", string(make([]byte, 20_000)))
	f.want(ReplaceTarget, "{1 0 0 [{the target has refused them: "+errMemory.text+" 1 [s:large]}]}", ErrIncomplete)
	f.target.talk("GET s:gone => 1")
}

func TestCopyFailsIfTheSourceChanges(t *testing.T) {
	for change, key := range map[string]string{"DEL s:1 => :1": "s:1", "SET s:1 b => +OK": "s:1", "SET s:2 b => +OK": "s:2"} {
		f := newCopyFixture(t, newMemory())
		f.source.talk("SET s:1 a EX 1000 => +OK")
		f.Progress = func(int) { f.source.talk(change) }
		f.want(FailOnConflict, "{1 0 0 [{"+problemChanged+" 1 ["+key+"]}]}", ErrIncomplete)
	}
}

func TestCopyFailsIfAnExpiryDiffers(t *testing.T) {
	for _, change := range []string{"DEL s:1", "EXPIRE s:1 500", "PERSIST s:1"} {
		f := newCopyFixture(t, newMemory())
		f.source.talk("SET s:1 a EX 1000 => +OK")
		f.Progress = func(int) { f.target.talk(change + " => :1") }
		f.want(FailOnConflict, "{1 0 0 [{"+problemExpiry+" 1 [s:1]}]}", ErrIncomplete)
	}
}

func TestKeyThatExpiresDuringACopyIsNotMissing(t *testing.T) {
	f, source := newCopyFixture(t, newMemory()), newMemory()
	_, f.From.Addr = start(t, Config{Store: source})
	dial(t, f.From.Addr).talk("SET s:1 a PX 100 => +OK")
	f.Progress = func(int) { source.pass(200_000) }
	f.want(FailOnConflict, "{1 0 0 []}", nil)
}
