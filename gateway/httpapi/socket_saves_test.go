package httpapi_test

import (
	"encoding/base64"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/test/rig"
)

// saveAll sends saves in one message, and returns their responses in the same order.
func (s socket) saveAll(saves []record.Record) []record.Record {
	var message []byte
	for i, r := range saves {
		r.ID, r.Number = uint32(i), 30_000
		message = r.Append(message)
	}
	ctx := rig.Context(s.t)
	rig.Must(s.t, s.ws.Write(ctx, websocket.MessageBinary, append(message, record.Trailer...)))
	responses := make([]record.Record, len(saves))
	for left := len(saves); left > 0; {
		_, message, err := s.ws.Read(ctx)
		rig.Must(s.t, err)
		records, _ := record.Split(nil, message)
		for _, r := range records {
			responses[r.ID] = r
		}
		left -= len(records)
	}
	return responses
}

func newSave(site, key, body string) record.Record {
	return record.Record{Head: fmt.Appendf(nil, "POST /v1/logins/%s/save\nIdempotency-Key:%s", site, key), Body: []byte(body)}
}

// Each save of a message gets the response that it would get over HTTP, where its repeat gets the same.
func testSavesTogether(t *testing.T, b client) {
	const (
		done, refused, ended = `200 {"outcome":"done"`, `200 {"outcome":"refused"`, `200 {"outcome":"ended"`
		invalid              = `400 {"code":"bad_`
	)
	for node := range b.c.nodes {
		site := fmt.Sprint("together-", node)
		token := b.c.createToken(
			t,
			admin.APITokenRequest{Name: site, Prefix: "login:" + site + ":", Limits: admin.TokenLimits{Sessions: 3}},
		)
		saves := []struct{ site, key, body, want string }{
			{site, "1", `{"new_cookie":"ada","user":"ada","value":"MQ=="}`, done},
			{site, "1", `{"new_cookie":"ada","user":"ada","value":"MQ=="}`, done},
			{site, "2", `{"new_cookie":"ada","user":"eve","value":"MQ=="}`, refused},
			{site, "3", `{"cookie":"ada","loaded_user":"ada","user":"ada","value":"Mg=="}`, done},
			{site, "3", `{"cookie":"ada","loaded_user":"ada","user":"ada","value":"Mw=="}`, `422 {"code":"idempotency_key_reused"`},
			{site, "4", `{"cookie":"ada","loaded_user":"eve","user":"eve","value":"Mw=="}`, refused},
			{site, "5", `{"cookie":"never","value":"Mw=="}`, ended},
			{site, "6", `{"cookie":"ada","loaded_user":"ada","user":"ada","value":"Mw=="} {}`, invalid},
			{site, "7", `{"cookie":"ada","loaded_user":"ada","user":"ada","colour":"red"}`, invalid},
			{site, "8", "{\"new_cookie\":\"odd\",\"user\":\"\xff\",\"value\":\"\"}", invalid},
			{"shop", "9", `{"new_cookie":"eve","user":"eve","value":"MQ=="}`, `403 {"code":"permission_denied"`},
			{site, "10", `{"new_cookie":"visitor","value":"MQ=="}`, done},
			{site, "11", `{ "new_cookie": "bob", "user": "b\u00f6b", "value": "MQ==" }`, done},
			{site, "12", `{"new_cookie":"cy","user":"cy","value":"MQ=="}`, done}, // it evicts the visitor
		}
		var records []record.Record
		for _, s := range saves {
			records = append(records, newSave(s.site, s.key, s.body))
		}
		web := b.at(node).as(token)
		socket := web.dialSocket(token)
		for i, r := range socket.saveAll(records) {
			got, s := fmt.Sprintf("%d %s", r.Number, r.Body), saves[i]
			repeat := web.with("Idempotency-Key", s.key).expect(got[:3], "POST /v1/logins/"+s.site+"/save", s.body)
			if !strings.HasPrefix(got, s.want) || repeat.body != string(r.Body) {
				t.Errorf("at node %d, %s got %s, and over HTTP %s; want %s", node, s.body, got, repeat.body, s.want)
			}
		}
		if r := web.expect("200", "POST /v1/logins/"+site+"/load", `{"cookie":"ada"}`); r.field("value") != "Mg==" {
			t.Errorf("at node %d, a load gives %s", node, r.body)
		}

		full := socket.saveAll([]record.Record{
			newSave(site, "13", `{"new_cookie":"dan","user":"dan","value":"MQ=="}`),
			newSave(site, "", `{"cookie":"ada","loaded_user":"ada","user":"ada","value":"NA=="}`),
		})
		if !strings.Contains(string(full[0].Body), "quota_exceeded") || !strings.Contains(string(full[1].Body), `"done"`) {
			t.Errorf("at node %d, a full quota gives %s and %s", node, full[0].Body, full[1].Body)
		}
	}
}

func TestSavesOfAMessageShareTheirCosts(t *testing.T) {
	const (
		messages, savesPerMessage = 20, 32
		// allocationsMax is for one save at all three nodes. A save that travels alone takes over half as many again.
		allocationsMax = 190
	)
	b := startCluster(t, 3).backend(t)
	value := base64.StdEncoding.EncodeToString(make([]byte, 1024))
	for node := range b.c.nodes {
		socket := b.at(node).dialSocket(b.c.token)
		var all [messages + 1][]record.Record
		for m := range all {
			for i := range savesPerMessage {
				cookie := fmt.Sprintf(`"loaded_user":"ada","cookie":"%d-%d"`, node, i)
				if m == 0 {
					cookie = fmt.Sprintf(`"new_cookie":"%d-%d"`, node, i)
				}
				all[m] = append(all[m], newSave("shop", fmt.Sprint(m), fmt.Sprintf(`{%s,"user":"ada","value":%q}`, cookie, value)))
			}
		}
		socket.saveAll(all[0])
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, saves := range all[1:] {
			if r := socket.saveAll(saves)[0]; !strings.Contains(string(r.Body), `"done"`) {
				t.Fatalf("a save got %s", r.Body)
			}
		}
		runtime.ReadMemStats(&after)
		each := (after.Mallocs - before.Mallocs) / (messages * savesPerMessage)
		t.Logf("at node %d, a save takes %d allocations", node, each)
		if each > allocationsMax {
			t.Errorf("that is more than %d", allocationsMax)
		}
	}
}
