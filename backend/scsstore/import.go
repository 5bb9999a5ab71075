package scsstore

import (
	"context"
	"fmt"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/backend"
)

// Import copies the live logins of a former store, with their tokens and expiries, and returns their number. A further import
// sends only what has changed. So import with Source.Live while your site serves, stop the site, import without Live, and start it
// with this store. You can repeat an import until the site has served a save or a logout.
//
// Register your types with gob first. The errors are those of Source.OnSkip, and of [backend.Logins.ImportWith].
func (s *Store) Import(ctx context.Context, from Source) (int, error) {
	all, err := from.list(ctx)
	if err != nil {
		return 0, err
	}
	skip := func(l backend.ImportedLogin, cause error) error {
		err := errSkipped(l.Name, l.User, cause)
		if from.OnSkip == nil {
			return fmt.Errorf("%w. To leave such logins out, set OnSkip", err)
		}
		from.OnSkip(err)
		return nil
	}
	logins := func(yield func(backend.ImportedLogin, error) bool) {
		for token, data := range all {
			l, err := s.convert(from, token, data)
			isLive := err == nil && time.Now().Before(l.Deadline)
			if err != nil {
				err = skip(l, err)
			} else if isLive && from.TimeLeft != nil {
				l.TTLLeft, err = from.TimeLeft(ctx, token)
				isLive = l.TTLLeft > 0
			}
			if (isLive || err != nil) && !yield(l, err) {
				return
			}
		}
	}
	return s.logins.ImportWith(ctx, logins, backend.ImportOptions{Live: from.Live, Progress: from.progress(), OnRefusal: skip})
}

// convert returns the login's name, and its user if that is known, also with an error.
func (s *Store) convert(from Source, token string, data []byte) (l backend.ImportedLogin, err error) {
	l.Name = shorten(token)
	deadline, values, err := from.Manager.Codec.Decode(data)
	if err == nil {
		values, err = s.recode(from.Manager.Codec, deadline, values)
	}
	if err != nil {
		return l, err
	}
	c, user, err := s.divide(deadline, values)
	l.User = user
	if err != nil {
		return l, err
	}
	var save backend.Save
	if err := s.encodeChange(&save, contents{}, c, true); err != nil {
		return l, err
	}
	l.Value, l.Fields, l.TTL, l.Deadline = save.Value, save.Fields, save.TTL, save.Deadline
	l.Origin = append(fmt.Appendf(nil, "%T %T ", from.Manager.Codec, s.manager.Codec), data...) // gob orders a map anew each time
	l.CookieHash, err = from.hashOf(token)
	return l, err
}

// recode returns the values that a former codec has decoded, with the types in which Config.User will get them.
func (s *Store) recode(former scs.Codec, deadline time.Time, values map[string]any) (map[string]any, error) {
	if former == (scs.GobCodec{}) && s.manager.Codec == (plainCodec{}) {
		return values, nil
	}
	data, err := s.manager.Codec.Encode(deadline, values)
	if err == nil {
		_, values, err = s.manager.Codec.Decode(data)
	}
	return values, err
}
