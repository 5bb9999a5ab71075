package cli

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/test/rig"
)

// check runs "start --check", and returns the values by name.
func (m machine) check(t *testing.T, args ...string) (map[string]string, result) {
	r := runBaton(m, "", slices.Concat([]string{"start", "--check", "--json"}, args)...)
	values := map[string]string{}
	if r.code == exitOK {
		for _, v := range decodeLines[checkedValue](t, r) {
			values[v.Name] = v.Value
		}
	}
	return values, r
}

func writeFile(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	rig.Must(t, os.WriteFile(path, content, 0o600))
	return path
}

// formsOf returns texts that all mean the same value of a flag. The first is the clean one.
func formsOf(f *pflag.Flag) []string {
	switch kind := f.Value.Type(); {
	case f.Name == "join":
		return []string{"a:1,[::1]:2", "a:1, [::1]:2", "a:1 [::1]:2", "a:1,[::1]:2,"}
	case f.Name == "role":
		return []string{"worker,server", "worker, server"}
	case f.Name == "http", f.Name == "redis", strings.HasSuffix(f.Name, "-addr"):
		return []string{"10.0.0.1:7400"}
	case kind == "bool":
		return []string{"false", "False", "0"}
	case kind == "duration":
		return []string{"36h0m0s", "36h", "1d12h", "2160m"}
	case kind == "size":
		return []string{"2GiB", "2 GiB", "2gib", "2Gi", "2048MiB"}
	case kind == "int", kind == "uint64":
		return []string{"10", "010"}
	case kind == "stringSlice":
		return []string{"010,1.10", "010, 1.10"}
	case kind == "float64":
		return []string{"0.5", "0.50"}
	}
	return []string{"010"}
}

// Each flag has the same value in each of its forms and places, or is refused in all.
func TestFlagsMeanTheSameEverywhere(t *testing.T) {
	t.Parallel()
	base := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_JOIN": "a:1", "BATON_REDIS_PASSWORD": "tea"}
	(&program{}).newStartCmd().Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "set" || !isConfigurable("baton start", f) {
			return
		}
		m, forms := maps.Clone(base), formsOf(f)
		delete(m, envName(f.Name))
		want, clean := m.check(t, "--"+f.Name+"="+forms[0])
		compare := func(place string, m machine, args ...string) {
			got, r := m.check(t, args...)
			if r.code != clean.code || !maps.Equal(got, want) {
				t.Errorf("%s of %s gives %q, want %q: %+v", place, f.Name, got[f.Name], want[f.Name], r.firstLine())
			}
		}
		if clean.code != exitOK && !strings.Contains(clean.stdout, f.Name) {
			t.Errorf("the refusal of --%s does not name it: %+v", f.Name, clean)
		}
		for i, form := range forms {
			compare("the flag "+form, m, "--"+f.Name+"="+form)
			for _, text := range []string{form + "\r", " " + form, strconv.Quote(form), "'" + form + "'"} {
				with := maps.Clone(m)
				with[envName(f.Name)] = text
				compare("the variable "+text, with)
			}
			files := rig.SavedForms(fmt.Sprintf("# a comment\n%s: %s\n", f.Name, form))
			files = append(files[i%len(files):], fmt.Appendf(nil, "---\n%s: %q\n", strings.ReplaceAll(f.Name, "-", "_"), form))
			for _, file := range files {
				compare(fmt.Sprintf("the file %q", file), m, "--config", writeFile(t, file))
			}
		}
	})
}

// Each setting that the help lists has the same value in each of its forms and places.
func TestSettingsMeanTheSameEverywhere(t *testing.T) {
	t.Parallel()
	_, key, err := backup.GenerateKey()
	rig.Must(t, err)
	size, duration := []string{"2GiB", "2 GiB", "2gib", "2Gi", "2048MiB"}, []string{"36h0m0s", "36h", "1d12h", "2160m"}
	shorter := []string{"24h0m0s", "24h", "1d", "1440m"}
	number, off, text := []string{"10", "010"}, []string{"off", "Off", "false", "no", "0"}, []string{"010"}
	forms := map[string][]string{
		"disk-budget": size, "redis-budget": size, "session-items": size, "identity-bytes": size, "address-bytes": size, "user-rate": size,
		"lease": {"1s", "1000ms"}, "backup-interval": {"1m", "60s"}, "erase-within": duration, "replace-dead-after": duration,
		"sleep-after": shorter, "handler-timeout": shorter, "backup-retain": duration,
		"identity-sessions": number, "target-voters": number, "spread": off, "confirmed-reads": off,
		"auth-issuer": text, "auth-user-claim": text, "backup-region": text, "backup-sse-key": text, "backup-sse": {"aws:kms"},
		"auth": {"https://login.example.com/keys"}, "backup-endpoint": {"https://store:9000"}, "backup-to": {"/backups/my shop"},
		"auth-audience":     {"shop,blog", "[shop, blog]"},
		"web-origins":       {"https://a,https://b", "https://a https://b", "HTTPS://A:443/, https://b"},
		"trusted-proxies":   {"10.0.0.0/8,::1", "10.0.0.0/8 ::1", "10.0.0.0/8, ::1,"},
		"backup-encrypt-to": {key + "," + key, key + " " + key, key + ", " + key},
	}
	base := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_JOIN": "a:1"}
	help := accessHelp + limitsHelp + tuningHelp + backupPolicyHelp
	for _, match := range regexp.MustCompile(`(?m)^  ([a-z-]+) `).FindAllStringSubmatch(help, -1) {
		name := match[1]
		if len(forms[name]) == 0 {
			t.Fatalf("the setting %s has no forms here", name)
		}
		understand := func(text string) settingsChange { // as "settings set" does
			c, err := parseSettings(splitSettings([]string{text}), admin.Limits{})
			if err == nil {
				c.limits.Access, err = accessrules.Check(c.limits.Access)
			}
			rig.Must(t, err)
			return c
		}
		var beside []string // a first target is refused without a choice of keys
		if strings.HasPrefix(name, backupPrefix) {
			beside = slices.DeleteFunc(
				[]string{"backup-to=/b", "backup-encrypt-to=none"},
				func(s string) bool { return strings.HasPrefix(s, name) },
			)
		}
		want := understand(name + "=" + forms[name][0])
		compare := func(m machine, args ...string) {
			values, r := m.check(t, args...)
			if strings.Contains(r.stderr, name+" can only be set while the cluster runs") {
				return
			}
			if r.code != exitOK || !reflect.DeepEqual(understand(name+"="+values["set "+name]), want) {
				t.Errorf("%s in %v %q gives %+v", name, m, args, r)
			}
		}
		for i, form := range forms[name] {
			for _, value := range []string{form, " " + form + "\r", strconv.Quote(form), "'" + form + "'"} {
				if got := understand(name + "=" + value); !reflect.DeepEqual(got, want) {
					t.Errorf("%s=%q gives %+v, want %+v", name, value, got, want)
				}
				all, m := strings.Join(append(beside, name+"="+value), " "), maps.Clone(base)
				compare(m, "--set", all)
				m["BATON_SET"] = all
				compare(m)
			}
			files := rig.SavedForms("set:\n  - " + strings.Join(append(beside, name+"="+form), "\n  - ") + "\n")
			compare(base, "--config", writeFile(t, files[i%len(files)]))
		}
	}
}

func TestSettingsMeanTheSameWithEachSeparator(t *testing.T) {
	t.Parallel()
	_, key, err := backup.GenerateKey()
	rig.Must(t, err)
	settings := []string{
		"backup-to=/backups/my shop", "backup-encrypt-to=" + key + "," + key, "backup-retain=30d", "auth-audience=shop,blog", "lease=1s",
		"web-origins=https://a.example.com,https://b.example.com", "trusted-proxies=10.0.0.0/8,::1", "identity-sessions=1000000",
		"auth=https://login.example.com/keys", "spread=off", "disk-budget=8 GiB", "user-rate=none",
	}
	m := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_INIT": "yes"}
	var flags []string
	for _, s := range settings {
		flags = append(flags, "--set", s)
	}
	want, r := m.check(t, flags...)
	if r.code != exitOK || want["set backup-to"] != "/backups/my shop" {
		t.Fatalf("%+v", r)
	}
	rng, separators := rand.New(rand.NewPCG(1, 2)), []string{",", " ", ", ", "; ", "\n", " ,  ", "\r\n"}
	for range 50 {
		var text string
		for _, i := range rng.Perm(len(settings)) {
			name, value, _ := strings.Cut(settings[i], "=")
			quote := []string{"", "", `"`, "'"}[rng.IntN(4)]
			text += name + "=" + quote + value + quote + separators[rng.IntN(len(separators))]
		}
		m["BATON_SET"] = text
		if got, r := m.check(t); !maps.Equal(got, want) {
			t.Fatalf("%q gives %+v", text, r)
		}
	}
	for text, cause := range map[string]string{
		"backup-to=/b backup_encrypt_to=none":          "NAME=VALUE",
		"backup-to=/b backup-encrpt-to=none":           "no such setting",
		"backup-to=/b backup-encrypt-to=":              "NAME=VALUE",
		"web-origins=https://a.example.com/app":        "as browsers send it",
		"web-origins=https://a web-origins=https://b":  "given twice",
		"auth-audience=shop,trusted-proxies=localhost": "trusted-proxies",
	} {
		m["BATON_SET"] = text
		m.expect(t, exitUsage, "start --check", cause)
	}
	m["BATON_SET"] = `web-origins="HTTPS://App.Example.com:443/, http://b:80"`
	m.expect(t, exitOK, "start --check", "BATON_SET", " https://app.example.com,http://b\n")
}

func TestNoKeyOfAFileIsLost(t *testing.T) {
	t.Parallel()
	const first = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n-----END PUBLIC KEY-----\n"
	m := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_INIT": "true"}
	for _, file := range slices.Concat(rig.SavedForms(first+first), rig.SavedForms(first+"  "+strings.ReplaceAll(first, "\n", " \n  "))) {
		if got, r := m.check(t, "--set", "auth="+writeFile(t, file)); got["set auth"] != first+first {
			t.Errorf("%q gives %+v", file, r)
		}
	}
	m.expect(t, exitUsage, "start --check --set auth="+writeFile(t, []byte(first+first[:60])), "cut short")

	private, _, err := backup.GenerateKey()
	rig.Must(t, err)
	for _, file := range rig.SavedForms("# a comment\n  " + private + " \n") {
		if keys, err := readBackupKeys(writeFile(t, file)); len(keys) != 1 {
			t.Errorf("%q gives %v", file, err)
		}
	}
}

func TestCheckPrintsNoSecret(t *testing.T) {
	t.Parallel()
	m := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_REDIS_PASSWORD": "tea", "BATON_JOIN_TOKEN": "tea"}
	r := m.expect(t, exitOK, "start --check --join a:1 --trace-endpoint https://ada:tea@traces/?key=tea", "BATON_JOIN_TOKEN", "traces")
	if entries, _ := os.ReadDir(m["XDG_STATE_HOME"]); strings.Contains(r.stdout, "tea") || len(entries) > 0 {
		t.Errorf("the check has made %v, and printed:\n%s", entries, r.stdout)
	}
}

func TestCheckReadsTheWebCertificate(t *testing.T) {
	t.Parallel()
	m := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_INIT": "true", "BATON_WEB": "true"}
	cert, key := rig.WriteCertificate(t, t.TempDir(), time.Now().Add(time.Hour))
	_, otherKey := rig.WriteCertificate(t, t.TempDir(), time.Now().Add(time.Hour))
	m.expect(t, exitOK, "start --check --web-cert "+cert+" --web-key "+key, cert)
	m.expect(t, exitUsage, "start --check --web-cert "+cert+" --web-key "+otherKey, "does not match")
}

func TestCheckRefusesWhatTheNodeWouldRefuse(t *testing.T) {
	t.Parallel()
	m := machine{"XDG_STATE_HOME": t.TempDir(), "BATON_INIT": "true"}
	for flags, cause := range map[string]string{
		"--advertise-host 127.0.0.1:7401":        "takes no port",
		"--web --advertise-web-url node.example": "must be a URL",
		"--redis 0.0.0.0:6379":                   "Redis.Password",
		"--set lease=1ms":                        "Lease must be",
		"--data $HOME/baton":                     "only a shell expands the $",
	} {
		m.expect(t, exitUsage, "start --check "+flags, cause)
	}
}

func TestInitMakesNoAuthorityForExistingData(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	rig.Must(t, datadir.WriteRecord(data, datadir.RecordData{ClusterID: strings.Repeat("01", 16)}))
	s := startFlags{init: true, name: "n1", data: data, pki: filepath.Join(data, "pki")}
	err := obtainCertificate(t.Context(), nil, s, nil)
	if _, statErr := os.Stat(s.pki); statErr == nil || !strings.Contains(fmt.Sprint(err), "correct --pki") {
		t.Errorf("%v; %v", err, statErr)
	}
	machine{}.expect(t, exitFailed, "start --check --init --data "+data, "correct --pki")
}

func TestNodeKeepsWhatItHasStartedWith(t *testing.T) {
	t.Chdir(t.TempDir())
	m := machine{"BATON_JOIN": "a:1", "BATON_CONFIG": writeFile(t, []byte("data: ~/baton\nname: 010\n"))}
	m.expect(t, exitUsage, "start --check", "only a shell expands")
	rig.Must(t, localNode{Name: "8"}.write("~/baton"))
	rig.Must(t, os.WriteFile(filepath.Join("~/baton", datadir.RecordFile), []byte(`{"cluster_id":"01"}`), 0o600))
	if got, r := m.check(t); got["data"] != "~/baton" || got["name"] != "8" {
		t.Errorf("%+v", r)
	}
}

func TestNoConfirmationIsConfigurable(t *testing.T) {
	t.Parallel()
	harmless := strings.Fields("json quiet init dry-run watch wide")
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			isSwitch := f.Value.Type() == "bool" && !slices.Contains(configurableCommands, cmd.CommandPath())
			if isSwitch && isConfigurable(cmd.CommandPath(), f) && !slices.Contains(harmless, f.Name) {
				t.Errorf("a variable sets --%s of %s", f.Name, cmd.CommandPath())
			}
		})
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk((&program{}).newRootCmd())
	machine{"BATON_CONFIG": writeFile(t, []byte("yes: true"))}.expect(t, exitUsage, "logins end shop --all", "on the command line")
}

func TestTablesQuoteWhatCouldControlATerminal(t *testing.T) {
	var out strings.Builder
	printTable(&out, "USER", [][]string{{"eve\x1b[2J\nada"}, {"Zoë"}})
	if want := "USER\n\"eve\\x1b[2J\\nada\"\nZoë\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
