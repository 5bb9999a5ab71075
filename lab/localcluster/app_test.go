package localcluster

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The app takes longer to leave than a restart would give it.
func TestDeployLetsTheOldProcessFinish(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "events")
	events := func() string {
		text, _ := os.ReadFile(file)
		return string(text)
	}
	leave := (appStopTimeout + time.Second).String()
	app := &AppRunner{Output: io.Discard, Errors: io.Discard, Command: []string{"sh", "-c",
		`trap 'if mkdir $0.first; then sleep $1; echo finished >>$0; fi; exit' TERM; echo started >>$0; sleep 600 & wait`, file, leave}}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- app.Run(ctx) }()
	err := app.Deploy(ctx, func(context.Context) int { return strings.Count(events(), "started") })
	if err != nil || !strings.Contains(events(), "finished") {
		t.Errorf("the deploy has returned %v after these events: %q", err, events())
	}
	cancel()
	<-ended
}
