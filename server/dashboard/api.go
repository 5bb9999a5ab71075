package dashboard

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	ids "github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/httppace"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

const (
	// statusAge and historyAge are how long viewers share a response. Top and Report read the
	// histories on all nodes' disks.
	statusAge  = time.Second
	historyAge = 5 * time.Second
	// lookupsPerSecond limits the searches, and likewise the requests for one session, of all viewers.
	lookupsPerSecond = 20

	// The lengths of the lists.
	sessionsShown = 50
	clientsShown  = 100
	cutOffShown   = 50
	jobsShown     = 10
	chartSteps    = 60
)

// windows are the periods that a viewer can select. They are few, because each has cache entries.
var windows = map[string]time.Duration{"5m": 5 * time.Minute, "15m": 15 * time.Minute, "1h": time.Hour}

// api holds the handlers of the page's requests.
type api struct {
	source  Source
	timeout time.Duration
	cache   cache
}

// API returns the handler of the paths below /api/. It does not authenticate. timeout bounds the
// calls to source for one request.
func API(source Source, timeout time.Duration) http.Handler {
	a := &api{source: source, timeout: timeout}
	mux := http.NewServeMux()
	mux.Handle("/api/status", a.serveJSON(a.getStatus))
	mux.Handle("/api/top", a.serveJSON(a.getTop))
	mux.Handle("/api/report", a.serveJSON(a.getReport))
	mux.Handle("/api/jobs", a.serveJSON(a.getJobs))
	mux.Handle("/api/sessions", httppace.Handler(a.serveJSON(a.searchSessions), lookupsPerSecond))
	mux.Handle("/api/session", httppace.Handler(a.serveJSON(a.getSession), lookupsPerSecond))
	return mux
}

// serveJSON returns a handler that sends the result of get, or its error as the admin API does.
func (a *api) serveJSON(get func(context.Context, url.Values) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The result may be cached for other viewers, so this viewer's disconnect must not cancel it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), a.timeout)
		defer cancel()
		if resp, err := get(ctx, r.URL.Query()); err != nil {
			peer.WriteError(w, err)
		} else {
			peer.WriteJSON(w, resp)
		}
	})
}

type statusResponse struct {
	admin.Status
	At      time.Time `json:"at"`
	Trouble string    `json:"trouble,omitempty"` // why the cluster is not healthy
	Advice  []string  `json:"advice,omitempty"`
}

func (a *api) getStatus(ctx context.Context, _ url.Values) (any, error) {
	return a.cache.get("status", statusAge, func() (any, error) {
		st, err := a.source.Status(ctx)
		resp := statusResponse{Status: st, At: time.Now(), Advice: st.Advice()}
		if !st.Healthy {
			resp.Trouble = st.WhyUnhealthy(0)
		}
		return resp, err
	})
}

func parseWindow(q url.Values) (time.Duration, error) {
	window, ok := windows[q.Get("window")]
	if !ok {
		return 0, wire.Errorf(wire.Code_BAD_REQUEST, "the window is 5m, 15m or 1h")
	}
	return window, nil
}

type topResponse struct {
	admin.Top
	At time.Time `json:"at"` // the end of the timeline
}

func (a *api) getTop(ctx context.Context, q url.Values) (any, error) {
	window, err := parseWindow(q)
	if err != nil {
		return nil, err
	}
	by := cmp.Or(q.Get("by"), admin.ByCalls)
	if by != admin.ByCalls && by != admin.ByTime && by != admin.ByBytes {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "sessions are ordered by calls, time or bytes")
	}
	return a.cache.get("top "+window.String()+by, historyAge, func() (any, error) {
		at := time.Now()
		top, err := a.source.Top(ctx, admin.TopRequest{WindowUS: window.Microseconds(), By: by, Steps: chartSteps})
		return topResponse{top, at}, err
	})
}

func (a *api) getReport(ctx context.Context, q url.Values) (any, error) {
	window, err := parseWindow(q)
	if err != nil {
		return nil, err
	}
	return a.cache.get("report "+window.String(), historyAge, func() (any, error) {
		report, err := a.source.Report(ctx, admin.ReportRequest{SinceUS: window.Microseconds()})
		report.CutOff = report.CutOff[max(len(report.CutOff)-cutOffShown, 0):]
		return report, err
	})
}

func (a *api) getJobs(ctx context.Context, _ url.Values) (any, error) {
	return a.cache.get("jobs", statusAge, func() (any, error) { return a.source.Jobs(ctx, jobsShown) })
}

type sessionsResponse struct {
	Sessions []admin.SessionInfo `json:"sessions"`
	More     bool                `json:"more"`
}

// findSessions returns the sessions whose ids begin with f.Prefix. If there are none, it tries that text without spaces
// around it, and then as the id of a login within each site, which is the form that `baton logins list` prints.
func (a *api) findSessions(ctx context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) {
	list, err := a.source.Sessions(ctx, f)
	text := strings.TrimSpace(f.Prefix)
	if err == nil && len(list) == 0 && text != f.Prefix {
		f.Prefix = text
		list, err = a.source.Sessions(ctx, f)
	}
	if err != nil || len(list) > 0 || !ids.IsHandle(text) {
		return list, err
	}
	status, err := a.getStatus(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, site := range status.(statusResponse).Sites {
		f.Prefix = ids.SitePrefix(site.Name) + text
		logins, err := a.source.Sessions(ctx, f)
		if err != nil {
			return nil, err
		}
		list = append(list, logins...)
	}
	return list, nil
}

// searchSessions returns one page of the ids with a prefix. Its cost does not grow with the number of
// sessions, because the store keeps them in the order of their ids.
func (a *api) searchSessions(ctx context.Context, q url.Values) (any, error) {
	list, err := a.findSessions(
		ctx,
		admin.SessionFilter{
			Prefix:   q.Get("prefix"),
			Owner:    q.Get("owner"),
			After:    q.Get("after"),
			Failures: q.Get("failures") != "",
			Limit:    sessionsShown + 1,
		},
	)
	for i := range list {
		list[i].Failures = nil // their errors may quote values of the session
	}
	return sessionsResponse{list[:min(len(list), sessionsShown)], len(list) > sessionsShown}, err
}

type sessionResponse struct {
	Session *admin.SessionInfo `json:"session"` // null if the session has ended
	History admin.Explanation  `json:"history"`
	Clients admin.ClientList   `json:"clients"`
}

func (a *api) getSession(ctx context.Context, q url.Values) (_ any, err error) {
	id := q.Get("id")
	var resp sessionResponse
	if resp.History, err = a.source.Explain(ctx, id); err != nil || resp.History.Gone != "" {
		return resp, err
	}
	info, err := a.source.Session(ctx, id)
	if err != nil {
		return nil, err
	}
	if info.Contents != nil {
		for i := range info.Contents.Failures {
			info.Contents.Failures[i].Message = "" // it may quote values of the session
		}
		for _, task := range info.Contents.Tasks {
			for i := range task.Steps {
				task.Steps[i].Message = ""
			}
		}
	}
	resp.Session = &info
	resp.Clients, err = a.source.Clients(ctx, admin.ClientFilter{Session: id, Limit: clientsShown})
	return resp, err
}
