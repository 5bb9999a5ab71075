package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Migrations holds the migrations, newest first. An active migration is in phase BEGUN (H3), and an open one in BEGUN
// or PIVOTED.
var Migrations = table.Declare(&table.Table[wire.Migration]{
	ID: 62, Name: "migrations", Code: table.Message[wire.Migration], Cached: true,
	Key:     func(k table.Key, m *wire.Migration) table.Key { return newestFirst(k, m.GetId()) },
	Indexes: []*table.Index[wire.Migration]{migrationsByNonce, openMigrations, migrationsByDeadline, migrationsByEnd},
	Sums:    []*table.Sum[wire.Migration]{migrationCounts},
})

var (
	migrationsByNonce = &table.Index[wire.Migration]{ID: 63, Key: func(k table.Key, m *wire.Migration) table.Key {
		return k.Text(string(m.GetNonce())).Uint(m.GetId())
	}}
	openMigrations = &table.Index[wire.Migration]{ID: 64, Key: func(k table.Key, m *wire.Migration) table.Key {
		if hasEnded(m) {
			return nil
		}
		return k.Uint(m.GetId())
	}}
	migrationsByDeadline = &table.Index[wire.Migration]{ID: 65, Key: func(k table.Key, m *wire.Migration) table.Key {
		if m.GetPhase() != wire.Phase_PHASE_BEGUN {
			return nil
		}
		return k.Uint(m.GetDeadlineUs()).Uint(m.GetId())
	}}
	migrationsByEnd = &table.Index[wire.Migration]{ID: 66, Key: func(k table.Key, m *wire.Migration) table.Key {
		if !hasEnded(m) {
			return nil
		}
		return k.Uint(m.GetEndedUs()).Uint(m.GetId())
	}}
	// migrationCounts counts the active and the ended migrations.
	migrationCounts = &table.Sum[wire.Migration]{ID: 67, Term: func(k table.Key, m *wire.Migration) (table.Key, table.Counts) {
		return k, table.Counts{one(m.GetPhase() == wire.Phase_PHASE_BEGUN), one(hasEnded(m))}
	}}
)

func newestFirst(k table.Key, id uint64) table.Key {
	var field [9]byte
	return k.Reversed(table.Key(field[:0]).Uint(id))
}

// idOfNonce returns the id in an index whose keys are a nonce and an id, or 0.
func idOfNonce[V any](r *Reader, x *table.Index[V], nonce []byte) uint64 {
	key, _ := x.First(r, table.Range{Prefix: table.NewKey().Text(string(nonce))})
	id, _ := key.CutUint()
	return id
}

func hasEnded(m *wire.Migration) bool {
	return m.GetPhase() != wire.Phase_PHASE_BEGUN && m.GetPhase() != wire.Phase_PHASE_PIVOTED
}

// Migration returns a migration, or nil if it is unknown or ended long ago.
func (r *Reader) Migration(id uint64) *wire.Migration {
	return Migrations.Get(r, newestFirst(table.NewKey(), id))
}

// MigrationByNonce returns the migration whose BeginMigration had a nonce, or nil (S10).
func (r *Reader) MigrationByNonce(nonce []byte) *wire.Migration {
	return r.Migration(idOfNonce(r, migrationsByNonce, nonce))
}

// MigrationPhase returns the phase of a migration, or PHASE_UNSPECIFIED if it is unknown or ended long ago.
func (r *Reader) MigrationPhase(id uint64) wire.Phase { return r.Migration(id).GetPhase() }

// ActiveMigrations returns the begun and pivoted migrations, sorted by id.
func (r *Reader) ActiveMigrations() []*wire.Migration {
	return r.ActiveMigrationsExcept(func([]byte) bool { return false }, noLimit)
}

// IsSourceOfBatch reports whether a batch that has begun, and has not pivoted, may take sessions from an owner.
func (r *Reader) IsSourceOfBatch(o Owner) bool {
	for key := range migrationsByDeadline.Scan(r, table.Range{}) {
		_, key = key.CutUint()
		id, _ := key.CutUint()
		if m := r.Migration(id); m.IsBatch() && OwnerOf(m.GetSource()) == o {
			return true
		}
	}
	return false
}

// ActiveMigrationsExcept returns up to limit begun and pivoted migrations, skipping each migration for whose nonce known
// returns true.
func (r *Reader) ActiveMigrationsExcept(known func(nonce []byte) bool, limit int) (list []*wire.Migration) {
	for key := range openMigrations.Scan(r, table.Range{}) {
		if len(list) >= limit {
			break
		}
		if id, _ := key.CutUint(); !known(r.Migration(id).GetNonce()) {
			list = append(list, r.Migration(id))
		}
	}
	return list
}

// Migrations returns up to limit migrations, newest first, including ended migrations.
func (r *Reader) Migrations(limit int) []*wire.Migration { return firstRows(r, Migrations, limit) }

func firstRows[V any](r *Reader, t *table.Table[V], limit int) (list []*V) {
	for v := range t.All(r) {
		if len(list) >= limit {
			break
		}
		list = append(list, v)
	}
	return list
}

// PruneMigrations limits the number of ended migrations by dropping the migrations that ended first. If it dropped them
// in the order of their beginning, a slow migration would be dropped by the command that ends it.
func (tx *Tx) PruneMigrations() {
	for range migrationCounts.Get(tx, nil)[1] - wire.EndedMigrationsMax {
		key, _ := migrationsByEnd.First(tx, table.Range{})
		_, key = key.CutUint()
		id, _ := key.CutUint()
		Migrations.Delete(tx, &wire.Migration{Id: id})
	}
}
