package checker

import (
	"bytes"
	"context"
	"encoding/hex"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
)

// ReadFinal attaches c to a session and reads its counter and register, for the checker. through
// names the node that c is connected to.
func ReadFinal(ctx context.Context, c *baton.Client, k SessionKey, through string, limit time.Duration) Final {
	out := Final{Session: k.Session, Through: through}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := func() error {
		secret, err := hex.DecodeString(k.Secret)
		if err != nil {
			return err
		}
		s, err := c.Resume(ctx, k.Session, secret)
		if err != nil {
			return err
		}
		if out.Counter, _, err = ReadVersion(ctx, s, KeyCounter); err != nil {
			return err
		}
		if out.Version, _, err = ReadVersion(ctx, s, KeyRegister); err != nil {
			return err
		}
		return s.Detach(ctx)
	}()
	if err != nil {
		out.Err, out.Cause = err.Error(), err
	}
	return out
}

// ReadVersion reads a key with a number. A key that was never written counts as
// 0.
func ReadVersion(ctx context.Context, s *baton.Session, key string, options ...baton.QueryOption) (int64, baton.Reply, error) {
	v, err := s.Get(ctx, key, options...)
	if err != nil {
		return 0, baton.Reply{}, err
	}
	r := baton.Reply{Epoch: v.Epoch, Change: v.Index, Node: v.Owner, Leased: v.Leased, At: v.At}
	if !v.Found {
		return 0, r, nil
	}
	n, err := ParseVersion(v.Value)
	return n, r, err
}

// EncodeVersion encodes a number, followed by filler bytes of padding.
func EncodeVersion(v int64, filler int) []byte {
	out := strconv.AppendInt(nil, v, 10)
	out = append(out, ' ')
	return append(out, bytes.Repeat([]byte{'x'}, filler)...)
}

// ParseVersion reads the number that a value begins with.
// ParseVersion returns the number in a value of EncodeVersion.
func ParseVersion(b []byte) (int64, error) {
	head, _, _ := bytes.Cut(b, []byte{' '})
	return strconv.ParseInt(string(head), 10, 64)
}
