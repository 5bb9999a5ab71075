//go:build !linux

// Package netns gives each host of a run a network of its own. Only Linux has them.
package netns

import (
	"errors"
	"net/netip"
	"os/exec"

	"github.com/baton-cluster/baton/lab/mesh"
)

var errNone = errors.New("this system has no network namespaces")

type Net struct{}

func Enter(*exec.Cmd) {}

func Usable() error { return errNone }

func New(map[string]netip.Addr, []netip.Addr, netip.Addr) (*Net, error) { return nil, errNone }

func (n *Net) SetLink(string, bool) error        { return errNone }
func (n *Net) Do(string, func() error) error     { return errNone }
func (n *Net) Join(string) (func() error, error) { return nil, errNone }
func (n *Net) Drop([]mesh.Rule) error            { return errNone }
func (n *Net) Close()                            {}
