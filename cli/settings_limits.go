package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
)

const limitsHelp = `Limits:
  disk-budget          the total size of all sessions, their items and the Redis keys, with a unit (MB, GiB)
  redis-budget         the size of the Redis keys, which every node holds in memory. Above a budget,
                       data may only shrink
  session-items        the bytes in the lists and maps of each session
  lease                how long leases last, 200ms to 5s: a shorter one makes failover faster, and bears shorter pauses
  erase-within         how long deleted data may stay in the files of a running node, from 30s on. Each node compacts
                       its database twice within that time
  identity-sessions    the sessions that each user has opened, or none
  identity-bytes       the bytes that one user adds to any sessions, or none
  address-bytes        the same for the anonymous clients of one address
  '~PREFIX*'           the bytes of these Redis keys together, or none. Beyond it, writes get Redis's OOM error
`

func (list *settingList) addLimits(l admin.Limits) {
	addBudget := func(name string, limit, used uint64) {
		*list = append(*list, setting{name, formatSize(limit), ", " + formatSize(used) + " used"})
	}
	addBudget("redis-budget", l.RedisBudget.Limit, l.RedisBudget.Used)
	addBudget("disk-budget", l.DiskBudget.Limit, l.DiskBudget.Used)
	list.add("lease", formatMicros(l.LeaseUS))
	list.add("session-items", formatSize(l.SessionItems))
	list.add("erase-within", (time.Duration(l.EraseWithinUS) * time.Microsecond).String())
	for _, q := range quotas {
		list.add(q.name, q.format(*q.field(&l)))
	}
	for _, q := range l.Keys {
		addBudget("~"+q.Prefix+"*", q.Limit, q.Used)
	}
}

// quota describes a limit that applies to each user or to each client address.
type quota struct {
	name  string
	field func(*admin.Limits) *uint64
	size  bool // the value is a number of bytes
}

var quotas = []quota{
	{"identity-sessions", func(l *admin.Limits) *uint64 { return &l.Identity.Sessions }, false},
	{"identity-bytes", func(l *admin.Limits) *uint64 { return &l.Identity.Bytes }, true},
	{"address-bytes", func(l *admin.Limits) *uint64 { return &l.AddressBytes }, true},
}

func (q quota) format(v uint64) string {
	switch {
	case v == 0:
		return "none"
	case q.size:
		return formatSize(v)
	}
	return formatInt(v)
}

func (q quota) parse(text string) (v uint64, err error) {
	switch {
	case text == "none":
		return 0, nil
	case q.size:
		return parseSize(text)
	}
	if v, err = strconv.ParseUint(text, 10, 64); err != nil || v == 0 {
		return 0, fmt.Errorf("invalid quota %q: want a number from 1 on, or none", text)
	}
	return v, nil
}

// addLimitChange parses the value of one limit. A request replaces all quotas at once, so a quota is changed in now, the
// current limits, and the request refers to these.
func addLimitChange(c *admin.LimitsChange, name, value string, now *admin.Limits) (err error) {
	i := slices.IndexFunc(quotas, func(q quota) bool { return q.name == name })
	switch {
	case name == "redis-budget":
		c.RedisBudget, err = parseSize(value)
	case name == "disk-budget":
		c.DiskBudget, err = parseSize(value)
	case name == "session-items":
		c.SessionItems, err = parseSize(value)
	case name == "lease":
		c.LeaseUS, err = parseMicros(value, "500ms")
	case name == "erase-within":
		c.EraseWithinUS, err = parseMicros(value, "6h")
	case strings.HasPrefix(name, "~") && c.Keys != nil:
		err = errors.New("one command changes only one pattern of keys")
	case strings.HasPrefix(name, "~"):
		c.Keys, err = parseKeyQuota(name, value)
	case i >= 0:
		*quotas[i].field(now), err = quotas[i].parse(value)
		c.Identity, c.AddressBytes = &now.Identity, &now.AddressBytes
	default:
		err = errUnknownSetting
	}
	return err
}

// parseMicros parses a positive duration.
func parseMicros(text, example string) (int64, error) {
	d, err := input.Duration(text)
	if err != nil || d < time.Microsecond {
		return 0, fmt.Errorf("invalid duration %q: for example %s", text, example)
	}
	return d.Microseconds(), nil
}

// parseKeyQuota parses a quota for Redis keys. pattern has the syntax of a Redis ACL file, such as
// "~shop:*".
func parseKeyQuota(pattern, value string) (*admin.KeyQuota, error) {
	prefix, star := strings.CutSuffix(pattern[1:], "*")
	if !star || strings.ContainsAny(prefix, `*?[]\`) {
		return nil, fmt.Errorf("invalid key pattern %s: want a prefix such as '~shop:*'", pattern)
	}
	limit, err := quota{size: true}.parse(value)
	return &admin.KeyQuota{Prefix: prefix, Limit: limit}, err
}

func parseSize(text string) (uint64, error) {
	n, err := input.Size(text)
	if err != nil {
		return 0, fmt.Errorf("invalid size %q: %w", text, err)
	}
	return n, nil
}

// sizeFlag is a flag value in bytes, with a unit. 0 selects the default.
type sizeFlag uint64

func (f *sizeFlag) String() string {
	if *f == 0 {
		return "0"
	}
	return strconv.FormatUint(uint64(*f), 10) + "B"
}

func (f *sizeFlag) Type() string { return "size" }

func (f *sizeFlag) Set(text string) error {
	if text == "0" {
		*f = 0
		return nil
	}
	n, err := parseSize(text)
	*f = sizeFlag(n)
	return err
}
