package recorded

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// envRecordCluster names the folder that TestRecordCluster writes.
const envRecordCluster = "BATON_RECORD_CLUSTER"

// farSeconds is a time of life that outlasts the recordings.
const farSeconds = 50 * 365 * 86_400

// recordLogins is replaced by logins_test.go. Release 0.6 is recorded without that file: its logins are sessions with a user.
var recordLogins = func(c *cluster, f *facts, round string) {
	path := "login:" + round + "/keys"
	c.call(f.Token, http.MethodPost, path+"?open", `{"set":{"cart":"tea"},"user":"ada","ttl_s":"never"}`, nil)
	f.Requests = append(f.Requests, f.read(path+"/cart", `"tea"`))
}

// TestRecordCluster stores things in two rounds, with a restart between them. So the node that is killed in the end has the
// first round in a checkpoint, and the second only in its log. The continuous backup has them in its base and in its log.
func TestRecordCluster(t *testing.T) {
	out := os.Getenv(envRecordCluster)
	if out == "" {
		t.Skip("runs only with " + envRecordCluster)
	}
	c := newCluster(t, t.TempDir(), 0)
	rig.Must(t, os.Mkdir(filepath.Join(c.dir, chainDir), 0o700))
	rig.Must(t, pki.Init(c.pki()))
	for _, s := range c.settings {
		rig.Must(t, pki.Issue(c.pki(), s.Name, []string{"127.0.0.1"}))
	}
	c.found()
	f := &facts{
		FeatureLevel: admin.FeatureLevel,
		Addrs:        c.settings[0].Join,
		Token:        c.run("token", "create", "web", "--role", "backend"),
		AppToken:     c.run("token", "create", "app", "--role", "app"),
	}
	languages := c.startApps(f.AppToken)
	c.recordRound(f, "a", languages)
	c.run("keys", "rotate")
	for _, n := range slices.Backward(c.nodes) {
		n.stop(t)
	}
	c.start()
	c.run("settings", "set", "backup-to="+bucket, "backup-encrypt-to=none", "backup-interval=1s", "backup-retain=forever")
	c.markMoment(f, "base")
	c.recordRound(f, "b", languages)
	c.markMoment(f, "recorded")
	c.run("snapshot", "save", fullBackup)
	rig.Must(t, os.WriteFile(filepath.Join(c.dir, exportFile), []byte(c.run("export", "--from", fullBackup)+"\n"), 0o600))
	status, err := c.admin.Cells(rig.Context(t))
	rig.Must(t, err)
	if slices.ContainsFunc(status.Cells, func(cell admin.CellStatus) bool { return cell.Sessions < 4 }) {
		t.Fatalf("a cell has too few sessions: %+v", status)
	}
	c.nodes[1].stop(t)
	c.nodes[0].kill()
	f.Date = c.now().UTC()
	c.save(f, out)
}

// found starts a new cluster, and gives each cell its slots.
func (c *cluster) found() {
	founder := c.settings[0]
	founder.Join = nil
	c.nodes = []process{c.launchNode(founder)}
	c.connect()
	c.awaitHealth(cells[0]) // a further cell forms only in a running cluster
	c.nodes = append(c.nodes, c.launchNode(c.settings[1]))
	c.awaitCells()
	rig.Must(c.t, c.admin.BalanceCells(rig.Context(c.t)))
	rig.Await(c.t, "the cells are balanced", func() error {
		status, err := c.admin.Cells(rig.Context(c.t))
		if err == nil && (!status.Settled || status.Cell(cells[1]).Slots == 0) {
			err = fmt.Errorf("%+v", status)
		}
		return err
	})
}

func (c *cluster) recordRound(f *facts, round string, languages []string) {
	c.recordSessions(f, round)
	c.recordCredentials(f, round)
	c.recordRedis(f, round)
	recordLogins(c, f, round)
	for _, language := range slices.Sorted(slices.Values(languages)) {
		for i := range 2 {
			id := fmt.Sprint(language, ":", round, i)
			if language == "go" { // it has no type, which would set its TTL
				c.call(f.Token, http.MethodPut, id, `{"ttl_s":"never"}`, nil)
			}
			c.call(f.Token, http.MethodPost, id+"/calls/place?open", "", nil)
			o := c.awaitOrder(f.Token, id, func(o order) bool { return o.Receipt != "" })
			f.Workflows = append(f.Workflows, workflow{language, id, o.Receipt})
		}
	}
}

func (c *cluster) recordSessions(f *facts, round string) {
	ctx, client := rig.Context(c.t), c.dial()
	for i := range 6 {
		id := fmt.Sprint("kept-", round, i)
		want := session{ID: id, Values: map[string]string{"name": id, "empty": ""}, Item: "item of " + id}
		if i == 0 { // too large for a header, and for a table file of pebble
			want.Values["large"], want.Item = strings.Repeat("large ", 500), strings.Repeat("item ", 1000)
		}
		s, err := client.Open(ctx, baton.OpenOptions{ID: id, TTL: baton.TTLNever})
		rig.Must(c.t, err)
		for key, value := range want.Values {
			_, err = s.Put(ctx, key, []byte(value))
			rig.Must(c.t, err)
		}
		_, err = s.Call(ctx, "append", []byte(want.Item))
		rig.Must(c.t, err)
		want.Secret = s.Secret()
		rig.Must(c.t, s.Detach(ctx))
		f.Sessions = append(f.Sessions, want)
	}
}

// read returns a back end's GET that must succeed.
func (f *facts) read(path, response string) request {
	return request{Method: http.MethodGet, Path: "/v1/sessions/" + path, Bearer: f.Token, Status: http.StatusOK, Response: response}
}

// recordCredentials records a ticket, a listen token, a revoked token, an idempotency key and a closed session.
func (c *cluster) recordCredentials(f *facts, round string) {
	id := "cart-" + round
	var made struct{ Ticket, URL string }
	c.call(f.Token, http.MethodPut, id, `{"ttl_s":"never"}`, &made)
	c.call(f.Token, http.MethodPost, id+"/keys", `{"set":{"colour":"red"}}`, nil)
	c.call(f.Token, http.MethodPost, id+"/listen-tokens", `{"ttl_s":3600}`, &made)
	byTicket, byRevoked := f.read(id+"/keys/colour", `"red"`), f.read(id+"/keys/colour", "token_")
	byTicket.Bearer = made.Ticket
	byRevoked.Bearer, byRevoked.Status = c.run("token", "create", "former-"+round, "--role", "backend"), http.StatusUnauthorized
	c.run("token", "revoke", "former-"+round)
	listen := request{Method: http.MethodGet, Path: made.URL[strings.Index(made.URL, "/v1/"):], Status: http.StatusOK, IsSealed: true}
	once := f.read(id+"/keys/n/incr", "41")
	once.Method, once.Body, once.IdempotencyKey = http.MethodPost, `{"by":41}`, "once"
	c.call(f.Token, http.MethodPut, "closed-"+round, "", nil)
	c.call(f.Token, http.MethodDelete, "closed-"+round, "", nil)
	closed := f.read("closed-"+round+"/keys", "session")
	closed.Status = http.StatusNotFound
	for _, r := range []request{f.read(id+"/keys/colour", `"red"`), byTicket, byRevoked, listen, once, closed} {
		c.checkRequest(r)
		f.Requests = append(f.Requests, r)
	}
}

func (c *cluster) checkRequest(r request) {
	c.t.Helper()
	if status, body := c.sendUntilServed(r); status != r.Status || !strings.Contains(body, r.Response) {
		c.t.Errorf("%s %.60s with %.20q: status %d and %s, want %d and %s", r.Method, r.Path, r.Bearer, status, body, r.Status, r.Response)
	}
}

func (c *cluster) recordRedis(f *facts, round string) {
	for _, commands := range [][2]string{
		{fmt.Sprint("SET text-# hello EX ", farSeconds), "GET text-#"},
		{"HSET hash-# name ada age 36", "HMGET hash-# name age"},
		{"RPUSH list-# one two", "LRANGE list-# 0 -1"},
		{"SADD set-# member", "SMEMBERS set-#"},
		{"ZADD scores-# 1.5 ada 2 bob", "ZRANGE scores-# 0 -1 WITHSCORES"},
	} {
		write, read := strings.Replace(commands[0], "#", round, 1), strings.Replace(commands[1], "#", round, 1)
		if reply := c.askRedis(write); strings.HasPrefix(reply, "-") {
			c.t.Fatalf("%s: %s", write, reply)
		}
		f.Redis = append(f.Redis, redisRead{read, c.askRedis(read)})
	}
}

// save writes the facts, and the archive of the cluster's folder without its logs.
func (c *cluster) save(f *facts, out string) {
	logs, err := filepath.Glob(filepath.Join(c.dir, "*.log"))
	rig.Must(c.t, err)
	for _, log := range logs {
		rig.Must(c.t, os.Remove(log))
	}
	text, err := json.MarshalIndent(f, "", "  ")
	rig.Must(c.t, cmp.Or(err, os.MkdirAll(out, 0o755)))
	rig.Must(c.t, os.WriteFile(filepath.Join(out, factsFile), append(text, '\n'), 0o644))
	file, err := os.Create(filepath.Join(out, archiveFile))
	rig.Must(c.t, err)
	zip, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	rig.Must(c.t, err)
	archive := tar.NewWriter(zip)
	rig.Must(c.t, errors.Join(archive.AddFS(os.DirFS(c.dir)), archive.Close(), zip.Close(), file.Close()))
}
