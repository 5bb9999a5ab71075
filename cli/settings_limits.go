package cli

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newLimitsCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "limits",
		Short:   "Show and change the limits of the whole cluster",
		Example: "  baton limits\n  baton limits set byte-budget 8GiB",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.Limits, error) { return a.Limits(ctx) }, printLimits)
	cmd.AddCommand(newLimitsSetCmd(con))
	return cmd
}

func printLimits(con *console, l admin.Limits) {
	con.print(l, func(w io.Writer) {
		fmt.Fprintf(w, "%-18s %s, %s used\n", "byte-budget", formatSize(l.ByteBudget.Limit), formatSize(l.ByteBudget.Used))
		fmt.Fprintf(w, "%-18s %s, %s used\n", "disk-budget", formatSize(l.DiskBudget.Limit), formatSize(l.DiskBudget.Used))
		fmt.Fprintf(w, "%-18s %s\n", "lease", formatMicros(l.LeaseUS))
		fmt.Fprintf(w, "%-18s %s\n", "session-items", formatSize(l.SessionItems))
		fmt.Fprintf(w, "%-18s %s\n", "erase-within", time.Duration(l.EraseWithinUS)*time.Microsecond)
		for _, q := range quotas {
			fmt.Fprintf(w, "%-18s %s\n", q.name, q.format(*q.field(&l)))
		}
		for _, q := range l.Keys {
			fmt.Fprintf(w, "%-18s %s, %s used\n", "~"+q.Prefix+"*", formatSize(q.Limit), formatSize(q.Used))
		}
	})
}

// newLimitsSetCmd returns "limits set". The limit is an argument and not a flag, because a flag
// would also be filled from a node's environment, such as BATON_BYTE_BUDGET.
func newLimitsSetCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "set NAME VALUE",
		Short: "Change a limit while the cluster runs",
		Long: "disk-budget is the total size of all sessions, their items and the Redis keys, in bytes or with a unit (MB,\n" +
			"GiB). byte-budget bounds the part that takes memory: it leaves out sleeping sessions and items. If a budget\n" +
			"is set below the current size, sessions may only shrink. lease is how long leases last, 200ms to 5s: a\n" +
			"shorter one makes failover faster, and bears shorter pauses and elections.\n\n" +
			"session-items bounds the items in the lists and maps of each session, in bytes.\n\n" +
			"erase-within is how long deleted data may stay in the files of a running node, from 30s on. Each node\n" +
			"compacts its database twice within that time.\n\n" +
			"identity-sessions, identity-bytes and identity-opens bound each user, by the name that the\n" +
			"authorization returned: the sessions that it has opened, the bytes in them, and how many it may open or\n" +
			"resume within a second at each node. address-sessions, address-bytes and address-opens do so for each\n" +
			"client address. none removes a bound. A new cluster has identity-sessions and identity-bytes.\n\n" +
			"A pattern of keys, as a user of --redis-users has it, bounds the bytes of these keys together. At the\n" +
			"bound, writes that need more room get Redis's OOM error.",
		Example: "  baton limits set byte-budget 8GiB\n  baton limits set identity-sessions 20\n  baton limits set address-opens none\n  baton limits set '~shop:*' 1GiB",
		Args:    cobra.ExactArgs(2),
	}
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if _, err := parseLimitsChange(args[0], args[1], admin.Limits{}); err != nil {
			return usageError{err, "baton limits set"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			l, err := a.Limits(ctx)
			if err != nil {
				return err
			}
			change, err := parseLimitsChange(args[0], args[1], l)
			if err == nil {
				l, err = a.SetLimits(ctx, change)
			}
			if err == nil {
				printLimits(con, l)
			}
			return err
		})
	})
	return cmd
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
	{"identity-opens", func(l *admin.Limits) *uint64 { return &l.Identity.Opens }, false},
	{"address-sessions", func(l *admin.Limits) *uint64 { return &l.Address.Sessions }, false},
	{"address-bytes", func(l *admin.Limits) *uint64 { return &l.Address.Bytes }, true},
	{"address-opens", func(l *admin.Limits) *uint64 { return &l.Address.Opens }, false},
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

// parseLimitsChange builds the request that sets the limit name to value. The other quotas keep
// their values from now, the current limits.
func parseLimitsChange(name, value string, now admin.Limits) (c admin.LimitsChange, err error) {
	switch name {
	case "byte-budget":
		c.ByteBudget, err = parseSize(value)
	case "disk-budget":
		c.DiskBudget, err = parseSize(value)
	case "session-items":
		c.SessionItems, err = parseSize(value)
	case "lease":
		c.LeaseUS, err = parseMicros(value, "500ms")
	case "erase-within":
		c.EraseWithinUS, err = parseMicros(value, "6h")
	default:
		if strings.HasPrefix(name, "~") {
			c.Keys, err = parseKeyQuota(name, value)
			return c, err
		}
		i := slices.IndexFunc(quotas, func(q quota) bool { return q.name == name })
		if i < 0 {
			return c, fmt.Errorf("unknown limit %q: `baton limits` lists them", name)
		}
		if *quotas[i].field(&now), err = quotas[i].parse(value); err != nil {
			return c, err
		}
		c.Identity, c.Address = &now.Identity, &now.Address
	}
	return c, err
}

// parseMicros parses a positive duration.
func parseMicros(text, example string) (int64, error) {
	d, err := time.ParseDuration(text)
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

// units maps the lower-case name of a size unit to its number of bytes.
var units = map[string]float64{
	"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
}

// parseSize parses a positive number of bytes with an optional unit, such as "8GiB".
func parseSize(text string) (uint64, error) {
	digits := strings.TrimRight(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
	if n, err := strconv.ParseUint(text, 10, 64); err == nil && n > 0 {
		return n, nil
	}
	n, err := strconv.ParseFloat(digits, 64)
	unit, known := units[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	if bytes := n * unit; err == nil && known && bytes >= 1 && bytes < math.MaxInt64 {
		return uint64(bytes), nil
	}
	return 0, fmt.Errorf("invalid size %q: for example 8GiB, or a number of bytes", text)
}

// sizeFlag is a flag value in bytes, with an optional unit. 0 selects the default.
type sizeFlag uint64

func (f *sizeFlag) String() string { return strconv.FormatUint(uint64(*f), 10) }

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

// rateFlag is a flag value in bytes per second. 0 selects the default, and -1 ("none") means
// unlimited.
type rateFlag int64

func (f *rateFlag) String() string { return strconv.FormatInt(int64(*f), 10) }

func (f *rateFlag) Type() string { return "size" }

func (f *rateFlag) Set(text string) error {
	if text == "none" {
		*f = -1
		return nil
	}
	var n sizeFlag
	err := n.Set(text)
	*f = rateFlag(n)
	return err
}
