package main

import (
	"slices"

	"github.com/baton-cluster/baton/lab/localcluster"
)

// findPorts returns n different ports that are free now.
func findPorts(n int) (ports []int, err error) {
	for len(ports) < n {
		pairs, err := localcluster.FindPorts(0)
		if err != nil {
			return nil, err
		}
		for _, p := range pairs {
			ports = append(ports, p.User, p.Mgmt)
		}
		slices.Sort(ports)
		ports = slices.Compact(ports)
	}
	return ports[:n], nil
}

func loopbackURL(port int) string { return "http://" + localcluster.HostPort(port) }
