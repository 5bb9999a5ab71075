// Package director runs on the leader. It moves sessions, runs drains and rebalances,
// fences dead workers, gives their sessions new owners, and removes expired sessions. The package is not a stable API.
//
// The director has no state that must outlive it. If it dies, its migrations remain
// begun or pivoted in the replicated tables, and the next director aborts the former
// and completes the latter. Two directors at once interfere with each other but do no
// harm, because only commits take effect.
package director
