package cli

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestHelpListsEverydayCommandsFirst(t *testing.T) {
	root := (&program{}).newRootCmd()
	short, all := runBaton(nil, "", "--help").stdout, runBaton(nil, "", "help", "--all").stdout
	for _, name := range everydayCommands {
		if !strings.Contains(short, "\n  "+name+" ") {
			t.Errorf("--help lacks %s", name)
		}
	}
	for _, cmd := range root.Commands() {
		if !cmd.Hidden && !strings.Contains(all, "\n  "+cmd.Name()+" ") {
			t.Errorf("help --all lacks %s", cmd.Name())
		}
	}
	if strings.Contains(short, "time-jump") || !strings.Contains(short, "help --all") {
		t.Errorf("--help prints:\n%s", short)
	}
}

func TestHelpOfStartHasEveryFlag(t *testing.T) {
	help := strings.ReplaceAll(runBaton(nil, "", "start", "--help").stdout, "[=true|false]", "")
	(&program{}).newStartCmd().Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && !strings.Contains(help, "\n      --"+f.Name+" ") {
			t.Errorf("the help lacks --%s", f.Name)
		}
	})
}
