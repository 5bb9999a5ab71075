package redis

import (
	"math"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// lifetimeMaxMS bounds TTLs and deadlines to about 570,000 years, which fit 64 bits in microseconds.
const lifetimeMaxMS = 18e15

// lifetime is a TTL or deadline as a command gives it.
type lifetime struct {
	option string // ex, px, exat or pxat
	value  []byte
}

// setInOp sets the lifetime in op. A deadline becomes a TTL when op is sent; see
// Server.resolveDeadlines. If positive is set, a number below 1 is an error.
func (l lifetime) setInOp(op *wire.KeyOp, command []byte, positive bool) error {
	n, err := parseInteger(l.value)
	if err != nil {
		return err
	}
	unit := int64(1)
	if strings.HasPrefix(l.option, "ex") {
		unit = 1000
	}
	invalid := "ERR invalid expire time in '" + strings.ToLower(string(command)) + "' command"
	switch {
	case n < math.MinInt64/unit || n < 1 && positive:
		return refusal(invalid)
	case n > lifetimeMaxMS/unit:
		return unsupported{limitTTL, invalid}
	case n < 1:
		op.DeadlineMs = 1 // any deadline in the past will do; 0 would mean no deadline
	case strings.HasSuffix(l.option, "at"):
		op.DeadlineMs = uint64(n * unit)
	default:
		op.TtlUs = uint64(n*unit) * 1000
	}
	return nil
}

// ttlHandler returns the handler of TTL or PTTL, which rounds to the nearest multiple of unit
// milliseconds.
func ttlHandler(unit int64) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_TTL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
			switch {
			case r.GetNone():
				w.writeInteger(-2)
			case r.GetNumber() < 0:
				w.writeInteger(-1)
			default:
				w.writeInteger((r.GetNumber() + unit/2) / unit)
			}
		})
	}
}

var expireFlags = map[string]uint32{
	"nx": keyspace.ExpireNone,
	"xx": keyspace.ExpireSome,
	"gt": keyspace.ExpireLater,
	"lt": keyspace.ExpireEarlier,
}

// expireHandler handles EXPIRE key time [NX | XX | GT | LT] and its variants. option is the kind
// of time: ex, px, exat or pxat.
func expireHandler(option string) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		op := &wire.KeyOp{Kind: opExpire, Key: a[1]}
		for _, name := range a[3:] {
			flag := expireFlags[strings.ToLower(string(name))]
			if flag == 0 {
				return nil, refusef("ERR Unsupported option %s", sanitizeLine(name))
			}
			op.Flags |= flag
		}
		switch flags := op.GetFlags(); {
		case flags&keyspace.ExpireNone != 0 && flags != keyspace.ExpireNone:
			return nil, refusal("ERR NX and XX, GT or LT options at the same time are not compatible")
		case flags&keyspace.ExpireLater != 0 && flags&keyspace.ExpireEarlier != 0:
			return nil, refusal("ERR GT and LT options at the same time are not compatible")
		}
		if err := (lifetime{option, a[2]}).setInOp(op, a[0], false); err != nil {
			return nil, err
		}
		return opTask(op, writeNumber)
	}
}

func handlePersist(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: opExpire, Key: a[1]}, writeNumber)
}
