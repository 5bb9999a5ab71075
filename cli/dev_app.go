package cli

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
)

const (
	// devToken is the token of back ends in a development cluster.
	devToken = "dev"
	// devAppTokenName is the name of the app's token.
	devAppTokenName = "dev-app"
	// devPageDir holds the page of an app, unless --page names another directory.
	devPageDir = "public"
)

// devApp is the app and the page that "dev" runs beside its nodes. Both are optional.
type devApp struct {
	command []string
	page    string // an absolute path
	// token is random, so that an app that has outlived an earlier "dev" cannot connect.
	token string
}

// newDevApp checks the command after "--" and the flag --page.
func newDevApp(command []string, page string) (a devApp, err error) {
	if len(command) > 0 {
		if _, err := exec.LookPath(command[0]); err != nil {
			return a, localError{fmt.Errorf("cannot run the app: %w", err)}
		}
		if page == "" && isDir(devPageDir) {
			page = devPageDir
		}
	}
	if page != "" {
		if !isDir(page) {
			return a, localError{fmt.Errorf("--page: %s is not a directory", page)}
		}
		page, err = filepath.Abs(page)
	}
	return devApp{command, page, rand.Text()}, err
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// createTokens registers the token of back ends and, if there is an app, the app's token.
func (a devApp) createTokens(ctx context.Context, f *localcluster.Cluster) error {
	return f.WithAdmin(ctx, func(ctx context.Context, c *admin.Client) error {
		_, _ = c.RevokeAPIToken(ctx, devAppTokenName) // it fails unless --dir has the token of an earlier run
		_, _, err := c.CreateAPIToken(ctx, admin.APITokenRequest{Name: devToken, Text: devToken, By: "dev"})
		if err == nil && len(a.command) > 0 {
			_, _, err = c.CreateAPIToken(ctx, admin.APITokenRequest{Name: devAppTokenName, Text: a.token, Role: admin.RoleApp, By: "dev"})
		}
		return err
	})
}

// newControls returns what the page of "dev" shows and controls. hasHandlers says that the nodes run the user's handlers.
func (a devApp) newControls(con *console, f *localcluster.Cluster, hasHandlers bool) *localcluster.Controls {
	c := &localcluster.Controls{HasApplication: hasHandlers || len(a.command) > 0, Errors: &localcluster.ErrorLog{Output: con.Stderr}}
	if a.page != "" {
		c.AppURL = f.WebURLs()[0]
	} else if f.App != nil {
		c.AppURL = localcluster.AppPath
	}
	if len(a.command) > 0 {
		c.App = &localcluster.AppRunner{
			Command: a.command, Output: con.Stderr, Errors: c.Errors,
			Env: []string{"BATON_NODES=" + strings.Join(f.WebURLs(), ","), "BATON_APP_TOKEN=" + a.token, "BATON_TOKEN=" + devToken},
		}
	}
	return c
}

// run runs the app, if there is one, until ctx ends.
func (a devApp) run(ctx context.Context, f *localcluster.Cluster, runner *localcluster.AppRunner) (err error) {
	if runner == nil {
		return nil
	}
	data, _ := filepath.Abs(f.Dir)
	if runner.Changes, err = localcluster.WatchSources(ctx, ".", data, a.page); err != nil {
		return err
	}
	return runner.Run(ctx)
}
