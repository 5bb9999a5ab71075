package redis

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// startRedis starts a real Redis, and returns its address.
func startRedis(t testing.TB, options ...string) string {
	need(t, []string{"sh", "-c", `redis-server --version | grep -E 'v=(7\.[4-9]|[89]|[1-9][0-9])'`})
	addr := rig.FreeAddr(t)
	background(
		t,
		"redis-server",
		append([]string{"--bind", "127.0.0.1", "--port", port(addr), "--save", "", "--dir", t.TempDir()}, options...)...)
	awaitPort(t, addr)
	return addr
}

// copyCommand returns baton redis with some words, at the first node.
func (c *cluster) copyCommand(line string) *exec.Cmd {
	return exec.Command(binary, words("redis "+line+" --node "+c.nodes[0].redis)...)
}

// copy runs a copyCommand. If there are complaints, it must fail with all of them.
func (c *cluster) copy(line string, complaints ...string) {
	c.Helper()
	out, err := c.copyCommand(line).CombinedOutput()
	isMissing := func(complaint string) bool { return !strings.Contains(string(out), complaint) }
	if (err != nil) != (len(complaints) > 0) || slices.ContainsFunc(complaints, isMissing) {
		c.Fatalf("%s: %v\n%s\nwant the complaints %q", line, err, out, complaints)
	}
}

func (c *plainConn) do(lines ...string) string {
	return c.exchange(times(1, lines...))[len(lines)-1].head
}

func TestKilledImportEndsEqualToItsSource(t *testing.T) {
	old, c := startRedis(t), startCluster(t)
	theirs, ours := dialPlain(t, old), dialPlain(t, c.nodes[1].redis)
	kinds := [][2]string{
		{"SET %s v", "GET %s"}, {"HSET %s a 1 b 2", "HGETALL %s"}, {"RPUSH %s b a b", "LRANGE %s 0 -1"}, {"SADD %s 2 1", "SMEMBERS %s"},
		{"ZADD %s 0.1 a 1e30 b", "ZRANGE %s 0 -1 WITHSCORES"},
	}
	const keys = 20_000
	var writes, reads []string
	for i := range keys {
		key, kind := fmt.Sprint("s:", i), kinds[i%len(kinds)]
		writes, reads = append(writes, fmt.Sprintf(kind[0], key)), append(reads, fmt.Sprintf(kind[1], key), "TTL "+key)
		if i%3 > 0 {
			writes = append(writes, fmt.Sprint("EXPIRE ", key, " ", i%3*ttlStep))
		}
	}
	theirs.do(writes...)
	for _, flag := range []string{"", " --keep", " --keep"} {
		cmd, before := c.copyCommand("import redis://"+old+flag), ours.do("DBSIZE")
		rig.Must(t, cmd.Start())
		rig.Eventually(t, "more keys arrive", func() bool { return ours.do("DBSIZE") != before })
		_ = cmd.Process.Kill()
		if cmd.Wait() == nil {
			t.Fatal("the import has ended before its kill")
		}
	}
	wantEqual := func() {
		for commands := range slices.Chunk(times(1, append(reads, "DBSIZE")...), 1000) {
			got, want := ours.exchange(commands), theirs.exchange(commands)
			for i, command := range commands {
				if got[i].canonical(command) != want[i].canonical(command) {
					t.Fatalf("%s: Baton has %v, and Redis %v", command, got[i], want[i])
				}
			}
		}
	}
	c.copy("import redis://"+old, "nothing was copied", "a copy was interrupted", "--keep")
	c.copy("import redis://" + old + " --keep")
	wantEqual()

	ours.do("DEL s:1", "SET s:2 changed")
	c.copy("import redis://"+old, "nothing was copied", "s:2", "undo logouts")
	c.copy("export redis://"+old+" --replace --yes", "--match")
	c.copy("export redis://"+old+" --replace --match s:*", "--yes")
	c.copy("export redis://" + old + " --replace --match s:* --yes")
	wantEqual()
	if theirs.do("EXISTS s:1") != ":0" {
		t.Error("a logout was undone")
	}
}

func TestCopySaysWhatIsMissing(t *testing.T) {
	old, c := startRedis(t), startCluster(t)
	theirs, ours := dialPlain(t, old), dialPlain(t, c.nodes[1].redis)
	theirs.do(
		"SET good 1",
		"XADD events * a 1",
		"HSET devices a 1 b 2",
		"HEXPIRE devices 999 FIELDS 1 b",
		"SETRANGE large 1100000 x",
		"SETRANGE huge 17000000 x",
	)
	c.copy("import redis://"+old, "events", "devices", "large", "huge")
	if got := ours.do("DBSIZE"); got != ":1" {
		t.Errorf("%s keys have arrived", got)
	}
	c.copy("import redis://"+old+"?db=1", "options")
	c.copy("import redis://"+old+"/1", "no key")
	c.copy("import redis://"+c.nodes[0].redis, "the same server")
	c.copy("import redis://"+startRedis(t, "--replicaof", "127.0.0.1", port(old)), "replica")
	ours.exchange(loginWrites(5000))
	c.copy("export redis://"+startRedis(t, "--maxmemory", "5mb", "--maxmemory-policy", "allkeys-lru"), "incomplete")
}

func TestCopyKeepsTheDatabase(t *testing.T) {
	users := filepath.Join(t.TempDir(), "users.acl")
	const hash = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"
	rig.Must(t, os.WriteFile(users, []byte("user all on #"+hash+" ~* +@all\nuser shop on #"+hash+" ~s:* +@all\n"), 0o600))
	old, c := startRedis(t), startCluster(t, "--redis-users", users)
	t.Setenv("BATON_REDIS_PASSWORD", "secret")
	dialPlain(t, old).do("SELECT 1", "SET s:1 ada")
	line, ours := "import redis://"+old+"/1 --match s:* --redis-user ", dialPlain(t, c.nodes[1].redis)
	c.copy(line + "all")
	c.copy(line+"shop", "only database 0")
	got := ours.do("AUTH all secret", "SELECT 1", "DBSIZE") + ours.do("SELECT 0", "DBSIZE")
	c.copy(line + "shop --node-db 0")
	if got += ours.do("DBSIZE"); got != ":1:0:1" {
		t.Errorf("got the sizes %s", got)
	}
}

func TestCopyShardByShard(t *testing.T) {
	var addrs []string
	var shards []*plainConn
	for _, slots := range []string{"0 8000", "8001 16383"} {
		bus := port(rig.FreeAddr(t))
		addr := startRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus)
		addrs, shards = append(addrs, addr), append(shards, dialPlain(t, addr))
		shards[len(shards)-1].do("CLUSTER ADDSLOTSRANGE " + slots)
		shards[0].do("CLUSTER MEET 127.0.0.1 " + port(addr) + " " + bus)
	}
	for _, shard := range shards {
		rig.Eventually(t, "the Redis Cluster serves", func() bool { return strings.Contains(shard.do("CLUSTER INFO"), "state:ok") })
		shard.exchange(loginWrites(100)) // each takes its own
	}
	c := startCluster(t)
	c.copy("import redis://"+addrs[0], "--shard")
	c.copy("import redis://" + addrs[0] + " --shard")
	c.copy("import redis://" + addrs[1] + " --shard --replace --match sess:* --yes")
	if got := dialPlain(t, c.nodes[1].redis).do("DBSIZE"); got != ":100" {
		t.Errorf("%s of 100 keys have arrived", got)
	}
	before := shards[0].do("DBSIZE")
	shards[0].do("FLUSHALL")
	c.copy("export redis://"+addrs[0], "--shard")
	c.copy("export redis://" + addrs[0] + " --shard")
	if got := shards[0].do("DBSIZE"); got != before {
		t.Errorf("%s of %s keys have returned", got, before)
	}
}

func loginWrites(count int) (commands [][]string) {
	for i := range count {
		commands = append(commands, []string{"SET", fmt.Sprint("sess:", i), fmt.Sprintf("%01024d", i), "EX", "3600"})
	}
	return commands
}

// BenchmarkImport compares an import of 100,000 logins with redis-cli --pipe, in turns. Run it with -benchtime 5x.
func BenchmarkImport(b *testing.B) {
	old, c, input := startRedis(b), startCluster(b), encode(loginWrites(100_000))
	pipe := func(addr string) *exec.Cmd {
		cmd := exec.Command("redis-cli", "-p", port(addr), "--pipe")
		cmd.Stdin = bytes.NewReader(input)
		return cmd
	}
	measure := func(cmd *exec.Cmd) float64 {
		dialPlain(b, c.nodes[0].redis).do("FLUSHALL")
		began := time.Now()
		rig.Must(b, cmd.Run())
		return time.Since(began).Seconds()
	}
	rig.Must(b, pipe(old).Run())
	var ratios []float64
	for b.Loop() {
		piped, imported := measure(pipe(c.nodes[0].redis)), measure(c.copyCommand("import redis://"+old))
		b.Logf("the pipe took %.1f s, and the import %.1f s", piped, imported)
		ratios = append(ratios, imported/piped)
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "import/pipe")
}
