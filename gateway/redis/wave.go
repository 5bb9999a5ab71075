package redis

import "slices"

// wave is what runs beside each other: tasks of one connection of which none depends on
// another. Clients that send many requests over one connection would wait for a commit
// for each of them otherwise.
type wave struct {
	tasks []*task
	// Of the first noted tasks: the keys that they name, and whether one may write the
	// key; and whether one of them names all keys.
	noted int
	keys  map[string]use
	all   bool
	// long counts those among them whose replies may be long, and longMax bounds these: all
	// replies of a wave are in memory at one time.
	long, longMax int
}

const (
	waveMax     = 1024
	waveLongMin = 32 // of a connection that begins
	waveLongMax = 256
	// waveBytes is what the replies may take if they are as long as those of the wave before.
	waveBytes = 4 << 20
)

// next returns the empty wave that follows this one. The replies of this one took so many bytes.
func (v *wave) next(bytes int) wave {
	next := wave{tasks: v.tasks[:0], longMax: min(2*v.longMax, waveLongMax)}
	if bytes >= waveBytes {
		next.longMax = max(1, len(v.tasks)*waveBytes/bytes)
	}
	return next
}

// use is how the tasks of a wave use a key.
type use struct {
	written bool
	lane    *scriptLane // where all of them are scripts of this lane, which keeps their order
}

// admits reports whether the task may run beside those of the wave.
func (v *wave) admits(t *task) bool {
	if len(v.tasks) == 0 {
		return true
	}
	if t.publishes() && slices.ContainsFunc(v.tasks, (*task).writes) {
		return false // it may be about them
	}
	v.note()
	if t.run != nil || v.all || len(v.tasks) >= waveMax || t.repliesLong() && v.long >= v.longMax {
		return false
	}
	writes := t.writes()
	for _, op := range t.ops {
		if namesAll(op) {
			return false
		}
		for _, k := range keysOf(op) {
			u, named := v.keys[string(k)]
			if named && (writes || u.written) && (t.script == nil || t.script.lane != u.lane) {
				return false
			}
		}
	}
	return true
}

// note brings keys up to date. A lone task, as most are, needs none of it.
func (v *wave) note() {
	if v.keys == nil {
		v.keys = map[string]use{}
	}
	for _, t := range v.tasks[v.noted:] {
		v.all = v.all || t.run != nil
		if t.repliesLong() {
			v.long++
		}
		writes := t.writes()
		for _, op := range t.ops {
			v.all = v.all || namesAll(op)
			for _, k := range keysOf(op) {
				u := use{written: writes || v.keys[string(k)].written}
				if t.script != nil {
					u.lane = t.script.lane
				}
				v.keys[string(k)] = u
			}
		}
	}
	v.noted = len(v.tasks)
}
