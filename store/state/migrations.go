package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Migrations holds the unfinished migrations and the most recently ended ones, newest first. A migration is unfinished
// in the phases BEGUN and PIVOTED. Only in BEGUN is its outcome undecided, and its session refers to it (H3).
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
	// migrationCounts has two totals: the number of migrations in phase BEGUN, and the number of ended migrations.
	migrationCounts = &table.Sum[wire.Migration]{ID: 67, Term: func(k table.Key, m *wire.Migration) (table.Key, table.Counts) {
		return k, table.Counts{one(m.GetPhase() == wire.Phase_PHASE_BEGUN), one(hasEnded(m))}
	}}
)

func newestFirst(k table.Key, id uint64) table.Key {
	var field [9]byte
	return k.Reversed(table.Key(field[:0]).Uint(id))
}

// idOfNonce returns the id of the job or migration that was started with the given nonce, or 0 if there is none. The
// keys of the index x must consist of a nonce and an id.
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

// IsSourceOfBatch reports whether o is the source of a migration that moves several sessions together, and that has
// begun but not pivoted. Its pivot may take sessions from o at any moment.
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

// ActiveMigrationsExcept returns up to limit migrations that have begun and not ended, sorted by id. It calls the
// callback with the nonce of each, and skips the migration if the callback returns true.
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
