package dashboard

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestViewersShareOneFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c cache
		fetches := 0
		fetch := func() (any, error) {
			fetches++
			return fetches, nil
		}
		for want := 1; want <= 2; want++ {
			var viewers sync.WaitGroup
			for range 100 {
				viewers.Go(func() {
					if got, _ := c.get("key", time.Second, fetch); got != want {
						t.Errorf("got the result of fetch %v, want %d", got, want)
					}
				})
			}
			viewers.Wait()
			time.Sleep(time.Second)
		}
	})
}
