package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	commandsPage      = "../docs/reference/commands.md"
	configurationPage = "../docs/reference/configuration.md"
)

func TestReferenceHasEachCommand(t *testing.T) {
	var text strings.Builder
	for _, group := range (&program{}).commandGroups() {
		text.WriteString("\n### " + group.title + "\n\n")
		for _, cmd := range group.commands {
			if !cmd.Hidden {
				text.WriteString("- `" + cmd.Name() + "`: " + asMarkdown(cmd.Short) + ".")
				if names := subcommandNames(cmd); names != nil {
					text.WriteString(" Subcommands: " + rig.CodeList(names) + ".")
				}
				text.WriteString("\n")
			}
		}
	}
	rig.GeneratedPart(t, commandsPage, "commands", text.String())
}

func subcommandNames(cmd *cobra.Command) (names []string) {
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			names = append(names, sub.Name())
		}
	}
	return names
}

var (
	// usageLine matches the title of a group of flags, or the name of a flag, in the usage of a command.
	usageLine = regexp.MustCompile(`(?m)^(?:(\w.*):$| {2}(?:-\w,| {3}) --([a-z-]+))`)
	// statedDefault matches a default that a flag's description has, because it is no constant.
	statedDefault = regexp.MustCompile(`\s\(default: (.*)\)$`)
)

// realSystemDataDir is initialized before TestMain changes systemDataDir.
var realSystemDataDir = systemDataDir

func TestReferenceHasEachFlagOfStart(t *testing.T) {
	start := subcommand((&program{}).newRootCmd(), "start")
	var text strings.Builder
	var heading string // it is written only if flags follow
	for _, m := range usageLine.FindAllStringSubmatch(start.UsageString(), -1) {
		if title := m[1]; title != "" {
			heading = "\n### " + strings.Replace(title, "Flags", "flags", 1) + "\n\n"
		} else {
			text.WriteString(heading + flagItem(start, start.Flag(m[2])))
			heading = ""
		}
	}
	rig.GeneratedPart(t, configurationPage, "flags", text.String())
}

func flagItem(cmd *cobra.Command, f *pflag.Flag) string {
	names := "`--" + f.Name + "`"
	if f.Name == "config" || isConfigurable(cmd.CommandPath(), f) {
		names += ", `" + envName(f.Name) + "`"
	}
	_, meaning := pflag.UnquoteUsage(f)
	meaning = strings.ReplaceAll(meaning, systemDataDir, realSystemDataDir)
	var value string
	if !slices.Contains([]string{"", "[]", "0", "false"}, f.DefValue) {
		value = "`" + strings.Trim(f.DefValue, "[]") + "`"
	}
	if m := statedDefault.FindStringSubmatch(strings.ReplaceAll(meaning, "\n", " ")); m != nil {
		meaning, value = meaning[:len(meaning)-len(m[0])], asMarkdown(m[1])
	}
	return listItem(names, meaning, value)
}

// listItem returns the line for a flag or a setting. It omits a default that is empty or none.
func listItem(names, help, defaultValue string) string {
	item := "- " + names + ": " + asMarkdown(strings.Join(strings.Fields(help), " ")) + "."
	if defaultValue != "" && defaultValue != "none" {
		item += " Default: " + defaultValue + "."
	}
	return item + "\n"
}

var (
	// settingHelp matches a setting and its description, which continues in lines that are indented further.
	settingHelp = regexp.MustCompile(`(?m)^ {2}(\S+) +(.*(?:\n {3}.*)*)`)
	// firstValue matches the words of a description that name its default.
	firstValue = regexp.MustCompile(`, at first|;\s+at first \w+| At first [^.]*\.`)
)

// settingDefaults returns the default of each setting, in Markdown.
func settingDefaults() map[string]string {
	defaults := map[string]string{
		"disk-budget":        "a quarter of the disk",
		"redis-budget":       "a quarter of the memory",
		"session-items":      formatSize(wire.ItemBytesDefault),
		"lease":              "250ms; 3s with the profile `wan`, and 1s with `local`",
		"erase-within":       shortDuration(wire.EraseWithinDefault),
		"identity-sessions":  formatInt(wire.DefaultIdentityQuota(0).GetSessions()),
		"identity-bytes":     "a 64th of the first disk budget, and at least " + formatSize(wire.DefaultIdentityQuota(0).GetBytes()),
		"target-voters":      "3, or as many as have formed the cell",
		"replace-dead-after": shortDuration(cluster.ReplaceAfterDefault),
		"spread":             "on",
		"sleep-after":        shortDuration(server.SleepAfterDefault),
		"handler-timeout":    server.HandlerTimeoutDefault.String(),
		"user-rate":          formatSize(server.UserRateDefault),
		"confirmed-reads":    "off on Linux, otherwise on",
		"backup-interval":    wire.BackupIntervalDefault.String(),
		"backup-retain":      formatRetention(wire.BackupRetainDefault.Microseconds()),
	}
	for _, name := range accessrules.Names {
		defaults[name] = accessrules.Default(name)
	}
	for name := range strings.FieldsSeq(
		"address-bytes '~PREFIX*' backup-to backup-endpoint backup-region backup-sse backup-sse-key backup-encrypt-to",
	) {
		defaults[name] = "none"
	}
	return defaults
}

func shortDuration(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

func TestReferenceHasEachSetting(t *testing.T) {
	var text strings.Builder
	var onlyLater []string
	defaults := settingDefaults()
	for _, help := range []string{accessHelp, limitsHelp, tuningHelp, backupPolicyHelp} {
		title, _, _ := strings.Cut(help, ":")
		text.WriteString("\n### " + title + "\n\n")
		for _, m := range settingHelp.FindAllStringSubmatch(help, -1) {
			name := m[1]
			if defaults[name] == "" {
				t.Errorf("settingDefaults lacks %s", name)
			}
			text.WriteString(listItem("`"+name+"`", firstValue.ReplaceAllString(m[2], ""), defaults[name]))
			if !slices.Contains(firstValueNames, name) && !slices.Contains(accessrules.Names, name) {
				onlyLater = append(onlyLater, name)
			}
		}
	}
	for _, s := range (clusterSettings{}).list() {
		if !strings.Contains(text.String(), "- `"+s.name+"`:") {
			t.Errorf("the help of settings set lacks %s", s.name)
		}
	}
	rig.GeneratedPart(t, configurationPage, "settings", "`--set` takes all settings but "+rig.CodeList(onlyLater)+".\n"+text.String())
}

// literalWord matches a command, or a word that Markdown would change: a flag, a variable, a URL or a pattern.
var literalWord = regexp.MustCompile(
	`"baton [a-z ]+"|baton (?:token create --role join|settings set)|--[a-z-]+|BATON_[A-Z_*]+|\w+://\S*[^\s,.;]|(?:~|/var)/[\w./]+|\*`,
)

// asMarkdown returns a text of the help with its literal words as code.
func asMarkdown(help string) string {
	return literalWord.ReplaceAllStringFunc(help, func(word string) string { return "`" + strings.Trim(word, `"`) + "`" })
}
