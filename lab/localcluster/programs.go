package localcluster

import "slices"

// Programs runs processes beside a cluster, such as apps and other servers. Like nodes, they end with this process.
// The zero value is ready for use.
type Programs struct {
	spawn *spawner
	// Started holds the processes, in the order of their start.
	Started []*Process
}

// Start runs a command with further environment variables, and appends its output to the file log.
func (p *Programs) Start(log string, env []string, command ...string) (*Process, error) {
	if p.spawn == nil {
		p.spawn = newSpawner()
	}
	process, err := p.spawn.start("env", slices.Concat(env, command), log)
	if err == nil {
		p.Started = append(p.Started, process)
	}
	return process, err
}

// Close kills all processes.
func (p *Programs) Close() {
	for _, process := range p.Started {
		process.Kill()
	}
	if p.spawn != nil {
		p.spawn.close()
	}
}
