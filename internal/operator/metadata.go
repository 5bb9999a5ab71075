package operator

import (
	"maps"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// labelsOf converts metadata to its form in the log, sorted by key.
func labelsOf(m map[string]string) (list []*wire.Label) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		list = append(list, &wire.Label{Key: k, Value: m[k]})
	}
	return list
}

func metadataOf(list []*wire.Label) map[string]string {
	if len(list) == 0 {
		return nil
	}
	m := make(map[string]string, len(list))
	for _, l := range list {
		m[l.GetKey()] = l.GetValue()
	}
	return m
}

// addMigrationMetadata adds to a session's history the metadata of its migrations, as far as
// their records still exist.
func (o *Operator) addMigrationMetadata(e *admin.Explanation) {
	o.cfg.State.View(func(st *store.Store) {
		for i := range e.Changes {
			if m := st.Migration(e.Changes[i].Migration); m != nil && e.Changes[i].Migration != 0 {
				e.Changes[i].Metadata = metadataOf(m.GetMetadata())
			}
		}
	})
}
