package batontest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const unreadBytes = 600 << 10

var (
	download    = baton.Stream[none, none, []byte]("download")
	sendUnread  = baton.Method[none, none]("send")
	storeItem   = baton.Method[none, none]("store")
	fillTimers  = baton.Method[none, none]("timers")
	expelReader = baton.Method[none, none]("expel")
)

func newDownloadMux() *handlers.Mux {
	mux := handlers.NewMux()
	mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
	handlers.HandleStream(mux, download, handlers.StreamHooks[none, none, []byte]{})
	handlers.Handle(mux, sendUnread, func(tx *handlers.Tx, _ none) (none, error) {
		return none{}, handlers.OpenStreams(tx, download)[0].Send(make([]byte, unreadBytes))
	})
	handlers.Handle(mux, storeItem, func(tx *handlers.Tx, _ none) (none, error) {
		_, err := handlers.List[[]byte]("items").Append(tx, make([]byte, unreadBytes))
		return none{}, err
	})
	handlers.Handle(mux, fillTimers, func(tx *handlers.Tx, _ none) (_ none, err error) {
		for i := 0; i < wire.AlarmsMax && err == nil; i++ {
			err = tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil)
		}
		return none{}, err
	})
	handlers.Handle(mux, expelReader, func(tx *handlers.Tx, _ none) (none, error) { return none{}, tx.Expel("reader") })
	return mux
}

func openDownload(t *testing.T, s *batontest.Session) {
	t.Helper()
	if _, err := download.Open(t.Context(), s.Session, none{}); err != nil {
		t.Fatal(err)
	}
}

// abandonDownload opens a session of ada, in which another user has been away from a stream for two minutes.
func abandonDownload(t *testing.T, c *batontest.Cluster, ttl time.Duration) *batontest.Session {
	ada := c.Open("ada", baton.OpenOptions{Shared: true, TTL: ttl})
	reader := c.Join("reader", ada)
	openDownload(t, reader)
	reader.Drop()
	batontest.Call(ada, sendUnread, none{})
	c.Advance(2 * time.Minute)
	return ada
}

func wantUnread(t *testing.T, c *batontest.Cluster, s *batontest.Session, want bool) {
	t.Helper()
	c.Settle()
	got := false
	c.Log().View(func(st *state.Reader) {
		if h := st.Header(s.ID()); h != nil {
			all, own := h.CollectionCounts()
			got = all > own
		}
	})
	if got != want {
		t.Fatalf("the session has unread messages: %v, want %v", got, want)
	}
}

func TestUnreadMessagesLastAnHourAndProlongNoTTL(t *testing.T) {
	batontest.Run(t, newDownloadMux, func(t *testing.T, c *batontest.Cluster) {
		short, long := abandonDownload(t, c, 10*time.Minute), abandonDownload(t, c, 90*time.Minute)
		short.Leave()
		long.Leave()
		c.Advance(15 * time.Minute)
		wantUnread(t, c, short, false)
		if n := c.CountActiveSessions(); n != 0 {
			t.Errorf("%d sessions are active", n)
		}
		c.RestartNodes()
		c.Advance(42 * time.Minute)
		wantUnread(t, c, long, true)
		c.Advance(3 * time.Minute)
		wantUnread(t, c, long, false)
		c.Advance(32 * time.Minute)
		c.Log().View(func(st *state.Reader) {
			if st.HasSession(long.ID()) {
				t.Error("the session has outlived its TTL")
			}
		})
	})
}

func TestUnreadMessagesGiveWay(t *testing.T) {
	batontest.Run(t, newDownloadMux, func(t *testing.T, c *batontest.Cluster) {
		c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ItemBytesMax: 1 << 20}}})
		for _, method := range []baton.TypedMethod[none, none]{storeItem, fillTimers, expelReader} {
			ada := abandonDownload(t, c, time.Hour)
			wantUnread(t, c, ada, true)
			batontest.Call(ada, method, none{})
			wantUnread(t, c, ada, false)
		}
		reader := c.Join("reader", abandonDownload(t, c, time.Hour))
		for range wire.StreamsPerMemberMax {
			wantUnread(t, c, reader, true)
			openDownload(t, reader)
		}
		wantUnread(t, c, reader, false)
	})
}

func TestUnreadMessagesTakeNoQuotaButAreBoundedByIt(t *testing.T) {
	batontest.Run(t, newDownloadMux, func(t *testing.T, c *batontest.Cluster) {
		limits := &wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 1 << 20}}
		c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: limits}})
		first, second := abandonDownload(t, c, time.Hour), abandonDownload(t, c, time.Hour)
		wantUnread(t, c, second, false)
		batontest.Call(second, storeItem, none{})
		wantUnread(t, c, first, true)
	})
}
