package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestDrainWithPlainHTTP does what docs/reference/commands.md#the-admin-api does with curl, with nothing but net/http.
func TestDrainWithPlainHTTP(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	s, err := c.Client().Open(rig.Context(t), baton.OpenOptions{})
	rig.Must(t, err)
	owner := s.Owner().Name

	ca, err := os.ReadFile(filepath.Join(c.PKI, "ca.crt"))
	rig.Must(t, err)
	cert, err := tls.LoadX509KeyPair(filepath.Join(c.PKI, "admin.crt"), filepath.Join(c.PKI, "admin.key"))
	rig.Must(t, err)
	conf := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "baton", NextProtos: []string{"http/1.1"}}
	conf.RootCAs.AppendCertsFromPEM(ca)
	unauthenticated := &http.Client{Transport: &http.Transport{TLSClientConfig: conf.Clone()}}
	conf.Certificates = []tls.Certificate{cert}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: conf}}
	defer client.CloseIdleConnections()
	post := func(addr, path, body, origin string, out any) int {
		t.Helper()
		req, err := http.NewRequest(http.MethodPost, "https://"+addr+path, strings.NewReader(body))
		rig.Must(t, err)
		if origin != "" {
			req.Header.Set("Origin", origin)
		}
		resp, err := client.Do(req)
		rig.Must(t, err)
		defer resp.Body.Close()
		rig.Must(t, json.NewDecoder(resp.Body).Decode(out))
		return resp.StatusCode
	}

	drain := fmt.Sprintf(`{"node": %q}`, owner)
	if resp, err := unauthenticated.Post("https://"+c.Mgmt[0]+"/v1/drain", "application/json", strings.NewReader(drain)); err == nil {
		t.Fatalf("without a certificate: %s", resp.Status)
	}
	var failure struct{ Code, Message string }
	if status := post(c.Mgmt[0], "/v1/drain", drain, "https://example.com", &failure); status != http.StatusForbidden {
		t.Errorf("from a web page: %d, %+v", status, failure)
	}
	for _, addr := range c.Mgmt { // two of the nodes forward to the leader
		status := post(addr, "/v1/drain", `{"node": "none"}`, "", &failure)
		if status != http.StatusNotFound || failure.Code != "unknown_worker" {
			t.Errorf("an unknown node: %d, %+v", status, failure)
		}
	}
	var job struct{ Job uint64 }
	if status := post(c.Mgmt[0], "/v1/drain", drain, "", &job); status != http.StatusOK {
		t.Fatalf("the drain: %d", status)
	}
	rig.Eventually(t, "the drain is done", func() bool {
		var jobs []struct{ State string }
		post(c.Mgmt[1], "/v1/jobs", fmt.Sprintf(`{"job": %d}`, job.Job), "", &jobs)
		return jobs[0].State == "done"
	})
	rig.Eventually(t, "the session has moved", func() bool { return s.Owner().Name != owner })
}
