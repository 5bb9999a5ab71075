package rehearsal

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// readersMax is how many sessions are read at once. Each read commits a record, and these share their writes to disk.
	readersMax = 32
	// serveTimeout is how long the copy may leave a request unserved. At first its cells must agree with each other.
	serveTimeout = 2 * time.Minute
	retryPause   = 100 * time.Millisecond
)

// Counts says what ReadAll has read.
type Counts struct {
	Sessions int `json:"sessions_read"`
	// Items is the number of the items in the sessions' collections.
	Items uint64 `json:"items_read"`
	// Bytes is the size of all values and items.
	Bytes uint64 `json:"bytes_read"`
}

func (c *Counts) add(other Counts) {
	c.Sessions += other.Sessions
	c.Items += other.Items
	c.Bytes += other.Bytes
}

// ReadAll reads each session of the running copy through the admin API, with all values and items. It skips the sessions
// that end meanwhile. It calls onProgress with the number of sessions so far, one call at a time.
func (c *Copy) ReadAll(ctx context.Context, onProgress func(sessions int)) (Counts, error) {
	a, err := admin.Dial(ctx, admin.Config{Addrs: c.addrs()[:1], PKI: c.pki()})
	if err != nil {
		return Counts{}, err
	}
	defer a.Close()
	var total Counts
	var mu sync.Mutex
	filter := admin.SessionFilter{Limit: admin.SessionsPageMax}
	for {
		page, err := untilServed(ctx, a.Sessions, filter)
		if err != nil || len(page) == 0 {
			return total, err
		}
		readers, ctx := errgroup.WithContext(ctx)
		readers.SetLimit(readersMax)
		for _, s := range page {
			readers.Go(func() error {
				read, err := readSession(ctx, a, s.ID)
				if err != nil && !hasEnded(err) {
					return fmt.Errorf("session %q: %w", s.ID, err)
				}
				mu.Lock()
				defer mu.Unlock()
				total.add(read)
				onProgress(total.Sessions)
				return nil
			})
		}
		if err := readers.Wait(); err != nil {
			return total, err
		}
		filter.After = page[len(page)-1].ID
	}
}

func hasEnded(err error) bool {
	return slices.Contains([]wire.Code{wire.Code_SESSION_EXPIRED, wire.Code_SESSION_CLOSED}, wire.CodeOf(err))
}

func readSession(ctx context.Context, a *admin.Client, id string) (Counts, error) {
	content, err := untilServed(ctx, a.ReadSession, admin.ReadRequest{ID: id, Values: true, Record: true})
	if err != nil {
		return Counts{}, err
	}
	info, err := untilServed(ctx, a.Session, id)
	if err != nil {
		return Counts{}, err
	}
	read := Counts{Sessions: 1, Bytes: sizeOf(content.Keys)}
	for _, collection := range info.Contents.AllCollections() {
		items, err := readCollection(ctx, a, id, collection)
		if err != nil {
			return Counts{}, err
		}
		read.add(items)
	}
	return read, nil
}

// readCollection reads all items. No handler runs in the copy, so their number cannot change.
func readCollection(ctx context.Context, a *admin.Client, session string, c admin.CollectionInfo) (read Counts, err error) {
	req := admin.ItemsRequest{ID: session, Collection: c.Name}
	for {
		page, err := untilServed(ctx, a.ReadItems, req)
		if err != nil {
			return read, err
		}
		read.add(Counts{Items: uint64(len(page.Items)), Bytes: sizeOf(page.Items)})
		if !page.More || len(page.Items) == 0 {
			break
		}
		req.After = page.Items[len(page.Items)-1].Key
	}
	if read.Items != c.Items {
		return read, fmt.Errorf("the collection %q has %d of its %d items", c.Name, read.Items, c.Items)
	}
	return read, nil
}

func sizeOf(values []admin.KeyValue) (bytes uint64) {
	for _, v := range values {
		bytes += uint64(len(v.Value))
	}
	return bytes
}

// untilServed repeats a request while a cell is not ready for it, for up to serveTimeout.
func untilServed[Req, Resp any](ctx context.Context, request func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	for {
		resp, err := request(ctx, req)
		if err == nil || !wire.CodeOf(err).Retryable() || env.Sleep(ctx, env.OSClock{}, retryPause) != nil {
			return resp, err
		}
	}
}
