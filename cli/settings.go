package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/server/accessrules"
)

// clusterSettings are all settings of a cluster, as "settings" prints them.
type clusterSettings struct {
	admin.Limits
	Backup admin.BackupPolicy `json:"backup"`
}

func newSettingsCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "settings",
		Short: "Show and change the settings of the whole cluster: access, limits, behaviour and backups",
		Long: "Prints the settings, which hold for all nodes and cells. A value that is marked \"not set\" is that of the node\n" +
			"that has responded. It is the default, unless that node's program sets another.",
		Example: "  baton settings\n  baton settings set disk-budget=80GiB",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (clusterSettings, error) {
		return fetchSettings(ctx, a)
	}, printSettings)
	cmd.AddCommand(newSettingsSetCmd(con))
	return cmd
}

func fetchSettings(ctx context.Context, a *admin.Client) (s clusterSettings, err error) {
	if s.Limits, err = a.Limits(ctx); err != nil {
		return s, err
	}
	s.Backup, err = a.BackupPolicy(ctx)
	return s, err
}

// setting is one line of "settings". note is no part of the value.
type setting struct{ name, value, note string }

// settingList holds settings in the order in which they are printed.
type settingList []setting

func (list *settingList) add(name, value string) {
	*list = append(*list, setting{name: name, value: value})
}

// valueOf returns the value of the named setting, or "none" if the list lacks it.
func (list settingList) valueOf(name string) string {
	if i := slices.IndexFunc(list, func(s setting) bool { return s.name == name }); i >= 0 {
		return list[i].value
	}
	return "none"
}

func (list settingList) print(w io.Writer) {
	for _, s := range list {
		fmt.Fprintf(w, "%-18s %s%s\n", s.name, s.value, s.note)
	}
}

func (s clusterSettings) list() (l settingList) {
	l.addAccess(s.Access)
	l.addLimits(s.Limits)
	l.addTuning(s.Tuning, s.OwnTuning)
	l.addBackupPolicy(s.Backup)
	return l
}

func printSettings(con *console, s clusterSettings) {
	con.print(s, func(w io.Writer) {
		s.list().print(w)
		printPolicyNotes(w, s.Backup)
	})
}

// printChanges prints the settings that differ from before, with their former values.
func printChanges(w io.Writer, before, after settingList) {
	var changes settingList
	for _, s := range slices.Concat(after, before) {
		was, is := before.valueOf(s.name), after.valueOf(s.name)
		if change := (setting{s.name, is, ", was " + was}); was != is && !slices.Contains(changes, change) {
			changes = append(changes, change)
		}
	}
	if len(changes) == 0 {
		fmt.Fprintln(w, "nothing has changed")
	}
	changes.print(w)
}

// newSettingsSetCmd returns "settings set". The values are arguments and not flags, because a flag would also be filled
// from a node's environment.
func newSettingsSetCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "set NAME=VALUE...",
		Short: "Change settings while the cluster runs",
		Long:  "What you leave out stays as it is.\n\n" + accessHelp + "\n" + limitsHelp + "\n" + tuningHelp + "\n" + backupPolicyHelp,
		Example: "  baton settings set disk-budget=80GiB identity-sessions=20\n" +
			"  baton settings set '~shop:*=1GiB'\n" +
			"  baton settings set backup-to=s3://backups/shop backup-encrypt-to=age1…",
		Args: cobra.MinimumNArgs(1),
	}
	force := cmd.Flags().Bool("force", false, "also make a change that stops writes, deletes backups or voids revocations")
	r.addFlags(cmd)
	r.setDefaultTimeout(time.Minute) // the leader tests a new backup target
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if slices.Contains(args, "") { // an unset variable of a script
			return usageError{errors.New("each setting must be NAME=VALUE"), "baton settings set"}
		}
		args = splitSettings(args)
		access, err := parseAccess(args)
		if err != nil {
			return usageError{err, "baton settings set"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			before, err := fetchSettings(ctx, a)
			if err != nil {
				return err
			}
			s, err := changeSettings(ctx, a, before, args, access, *force)
			if err != nil {
				return err
			}
			former := before.list()
			if s.Backup.AllowsPlaintext && isEncryptionUndecided(before.Backup) {
				former = append(settingList{{name: "backup-encrypt-to", value: "not chosen"}}, former...)
			}
			con.print(s, func(w io.Writer) { printChanges(w, former, s.list()) })
			if accessrules.NamesKeys(access["auth"]) && s.Access["auth-audience"] == "" {
				fmt.Fprintln(con.Stderr, "note: tokens that have the claim aud are refused until auth-audience names it")
			}
			if s.KeysProblem != "" {
				fmt.Fprintf(con.Stderr, "warning: users are refused until the keys of auth can be fetched: %s\n", s.KeysProblem)
			}
			if lagging := cmp.Or(strings.Join(s.Backup.Lagging, ", "), strings.Join(s.Lagging, ", ")); lagging != "" {
				fmt.Fprintf(con.Stderr, "warning: %s did not respond, and will follow the former settings until it does\n", lagging)
			}
			return nil
		})
	})
	return cmd
}

// changeSettings applies arguments of the form NAME=VALUE to the settings s, and returns all settings. The backup policy has a request of
// its own, which comes last. access has their access rules, because a key file may be a pipe, which can be read only once.
func changeSettings(
	ctx context.Context,
	a *admin.Client,
	s clusterSettings,
	args []string,
	access admin.AccessRules,
	force bool,
) (clusterSettings, error) {
	change, err := parseSettings(args, s.Limits)
	if err == nil && !force {
		err = checkHarmless(ctx, a, change, s)
	}
	if err != nil {
		return s, err
	}
	change.limits.Access = access
	changesLimits := !reflect.ValueOf(change.limits).IsZero()
	if changesLimits {
		if s.Limits, err = a.SetLimits(ctx, change.limits); err != nil {
			return s, err
		}
	}
	if change.backup != (admin.BackupPolicyChange{}) {
		s.Backup, err = a.SetBackupPolicy(ctx, change.backup)
	}
	if err != nil && changesLimits {
		err = fmt.Errorf("%w (the settings outside the backup policy were changed)", err)
	}
	return s, err
}

// settingsChange holds the requests that change settings.
type settingsChange struct {
	limits admin.LimitsChange
	backup admin.BackupPolicyChange
}

var errUnknownSetting = errors.New("no such setting: `baton settings set --help` lists them")

// settingName matches a text that may be the name of a setting. Errors quote no other text, which might be a secret.
var settingName = regexp.MustCompile(`^([a-z-]+|~.*)$`)

// parseSettings parses arguments of the form NAME=VALUE. The quotas that they do not name keep their values from now.
func parseSettings(args []string, now admin.Limits) (c settingsChange, err error) {
	access := admin.AccessRules{}
	given := map[string]string{}
	for _, arg := range args {
		name, value := cutSetting(arg)
		if value == "" || !settingName.MatchString(name) { // an unset variable in a script must not turn anything off
			return c, errors.New("each setting must be NAME=VALUE, such as backup-retain=30d; the value none removes a quota or a target")
		}
		if former, ok := given[name]; ok && former != value && slices.Contains(listSettings, name) {
			return c, fmt.Errorf("%s is given twice: separate its values by commas", name)
		}
		given[name] = value
		if slices.Contains(accessrules.Names, name) {
			access[name] = value
			c.limits.Access = access
		} else if strings.HasPrefix(name, backupPrefix) {
			err = addPolicyChange(&c.backup, name, value)
		} else if err = addTuningChange(&c.limits.Tuning, name, value); errors.Is(err, errUnknownSetting) {
			err = addLimitChange(&c.limits, name, value, &now)
		}
		if err != nil {
			return c, fmt.Errorf("%s: %w", name, err)
		}
	}
	return c, nil
}

// parseAccess checks arguments of the form NAME=VALUE, and returns the access rules among them.
func parseAccess(args []string) (admin.AccessRules, error) {
	c, err := parseSettings(args, admin.Limits{})
	if err != nil {
		return nil, err
	}
	return loadAccess(c.limits.Access)
}

// listSettings are the settings whose values are lists.
var listSettings = []string{"auth-audience", "web-origins", "trusted-proxies", "backup-encrypt-to"}

// nextSetting matches the separator before a further NAME=VALUE, also if the name is mistyped, so that it is refused. A value may
// have commas and spaces too, as a list has, and a key in PEM has "=" after letters.
var nextSetting = regexp.MustCompile(`([\s,;]+)["']?(?:(?i:[a-z]+[-_][a-z_-]+|auth|lease|spread)\s*=|~\S+\*=)|(,)[a-z]+=`)

// splitSettings splits texts that may each have several settings, with commas, semicolons or white space between them.
func splitSettings(texts []string) (args []string) {
	for _, text := range texts {
		start := 0
		for _, m := range nextSetting.FindAllStringSubmatchIndex(text, -1) {
			args = append(args, text[start:m[0]])
			start = max(m[3], m[5])
		}
		args = append(args, strings.TrimRight(text[start:], ",; \t\r\n"))
	}
	for i := range args {
		args[i] = input.Trim(args[i])
	}
	return slices.DeleteFunc(args, func(arg string) bool { return arg == "" })
}

// cutSetting splits NAME=VALUE. A value may contain "=", and so may a name that is a pattern of Redis keys.
func cutSetting(arg string) (name, value string) {
	name, value, _ = strings.Cut(arg, "=")
	if last := strings.LastIndex(arg, "="); last >= 0 && strings.HasPrefix(arg, "~") {
		name, value = arg[:last], arg[last+1:]
	}
	return strings.TrimSpace(name), input.Trim(value)
}
