package table

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

type folder struct {
	name  string
	pages Space
}

type page struct{ text string }

var (
	folders = Declare(&Table[folder]{
		ID:   251,
		Name: "folders",
		Key:  func(k Key, f *folder) Key { return k.Tail(f.name) },
		Code: func(f *folder, c *Coder) {
			c.String(&f.name)
			f.pages.Code(c, f.name)
		},
		Spaces: func(f *folder) []*Space { return []*Space{&f.pages} },
	})
	pages = Declare(&Table[page]{
		ID:      252,
		Name:    "pages",
		InSpace: true,
		Key:     func(k Key, p *page) Key { return k.Tail(p.text) },
		Code:    func(p *page, c *Coder) { c.String(&p.text) },
		Indexes: []*Index[page]{{ID: 253, Key: func(k Key, p *page) Key { return k.Text(p.text) }}},
	})
)

// spaceScans is an engine that records the first key of each scan of a space.
type spaceScans struct {
	Engine
	starts [][]byte
}

func (s *spaceScans) Scan(from, to []byte, yield func(key, value []byte) bool) {
	if from[0] == spacesID {
		s.starts = append(s.starts, bytes.Clone(from))
	}
	s.Engine.Scan(from, to, yield)
}

// addFolders adds n folders with one page each. The order of their names is not that of their spaces.
func addFolders(tx *Tx, n int) (added []*folder) {
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(n) {
		f := &folder{name: fmt.Sprintf("folder %03d", i)}
		f.pages.holder = f.name
		pages.In(&f.pages).Put(tx, &page{"text"})
		folders.Put(tx, f)
		added = append(added, f)
	}
	tx.Commit()
	return added
}

func unpaced(int) error { return nil }

func TestAuditReadsSpacesInOrder(t *testing.T) {
	const n = 300
	engine := &spaceScans{Engine: NewMemory()}
	tx := Open(engine)
	addFolders(tx, n)
	if err := tx.Reader().Audit(unpaced); err != nil {
		t.Fatal(err)
	}
	if len(engine.starts) != n || !slices.IsSortedFunc(engine.starts, bytes.Compare) {
		t.Errorf("the audit of %d spaces scans from %q", n, engine.starts)
	}
}

// TestAuditNamesEachDamagedSpace: no space is missed, wherever the batches end.
func TestAuditNamesEachDamagedSpace(t *testing.T) {
	engine := NewMemory()
	tx := Open(engine)
	added := addFolders(tx, 20)
	for _, bytesMax := range []int{1, 6 * pendingOverheadBytes, pendingBytesMax} {
		run := func() error {
			a := &audit{r: tx.Reader(), pace: unpaced, pendingBytesMax: bytesMax}
			return a.run()
		}
		for _, f := range added {
			key := pages.In(&f.pages).rows.fullKey(nil, Key("text"))
			value, _ := engine.Take(key, nil)
			if err := run(); !errors.As(err, new(Mismatch)) || !strings.Contains(err.Error(), f.name) {
				t.Errorf("batches of %d bytes: without the page of %q the audit returns %v", bytesMax, f.name, err)
			}
			engine.Set(key, value)
		}
		if err := run(); err != nil {
			t.Errorf("batches of %d bytes: %v", bytesMax, err)
		}
	}
}
