# Each error code is declared here, once. `make generate` writes from this file the enum in internal/wire/code.proto, the
# properties in Go, TypeScript and Python, the constants of package baton, and the lists in docs/reference/errors.md and
# docs/protocol.json. A number never changes its meaning, and is never used again.
#
#   status  the status in the HTTP API
#   is      the code's properties, from the list below; "public" if package baton has a constant for it; and
#           "notInFrames" if no frame to a browser client carries the code, so that the client need not know its number
#   text    the sentence for users, in Markdown. Without it, the code shares the row of the code before it
#   note    tells the code from the others in its row, for the comments in the generated code

# A property with a method is also a method of wire.Code.
properties:
  - name: retryable
    method: Retryable
    doc: the same request may be sent again, as the clients do by themselves
  - name: retryableOverHTTP
    method: RetryableOverHTTP
    doc: only a request of the HTTP API may be sent again, with its idempotency key
  - name: gone
    method: IsGone
    doc: the session was never opened, was closed or has expired
  - name: endsSession
    method: EndsSession
    doc: a client that gets the code cannot continue with its session
  - name: elsewhere
    method: IsElsewhere
    doc: a client must attach again, perhaps at another node, before it repeats its request
  - name: full
    method: IsFull
    doc: a limit may stay exceeded for long, so an attached client repeats its request only a few times
  - name: noRoom
    doc: there is no space to store more, so a store for logins fails the request at once
  - name: refusesCredentials
    method: RefusesCredentials
    doc: a node has rejected the client's credentials, as each other node would
  - name: refusal
    method: IsRefusal
    doc: Baton has turned a client away for its access, for a limit, or for lack of service
  - name: handlerFailure
    doc: a handler has failed in another way than by an error of the application's own
  # A code is not permanent if time, an operator or a deploy can remove its cause, as with a quota, a full disk, an unknown
  # method or a missing session. So state_too_large is, whose limit is fixed, and collections_full is not.
  - name: permanent
    method: IsPermanent
    doc: the request itself is wrong or too large, so a task that repeated it would be refused again

sections:
  - title: Sessions
    intro: "If a session ends for a client while a call is on its way, that call fails with the same code. It has taken effect once or never."
    codes:
      - name: unknown_session
        number: 1
        status: 404
        is: [public, gone, endsSession]
        text: "No such session: check the id, or open it"
      - name: session_exists
        number: 2
        status: 409
        is: [public]
        text: "The id is in use: resume it with its secret, or choose another id"
      - name: session_closed
        number: 3
        status: 404
        is: [public, gone, endsSession]
        text: "The session was closed"
      - name: session_expired
        number: 4
        status: 404
        is: [public, gone, endsSession]
        text: "Nobody has used the session for its TTL"
      - name: bad_secret
        number: 5
        status: 401
        is: [public, endsSession, refusal]
        text: "The secret is not the session's, or was replaced: get a new ticket"
      - name: client_gone
        number: 6
        status: 503
        is: [public, retryableOverHTTP, endsSession]
        text: "The client was away for long, or the session was restored. The outcomes of unanswered calls are unknown: resume the session"
      - name: displaced
        number: 7
        status: 500
        is: [public, endsSession]
        text: "Another client took over the session, or its place in a full room"
      - name: revoked
        number: 342
        status: 401
        is: [public, endsSession, refusal]
        text: "An operator or a backend has revoked the credentials: log in again"
      - name: logged_out
        number: 343
        status: 401
        is: [public, endsSession]
        text: "The client's credentials name another user than at first, or the client has called `logOut`: use a new client, or call `logIn`"
      - name: permission_denied
        number: 341
        status: 403
        is: [public, refusesCredentials, refusal]
        text: "The client's [permission](../security/users.md#permissions) does not include this, or the method is internal"
      - name: open_too_late
        number: 9
        status: 500
        text: "A delayed repetition of an old open: open again"

  - title: Calls
    codes:
      - name: seq_mismatch
        number: 40
        status: 500
        text: "An earlier call of this client is missing: resume the session"
      - name: cancelled
        number: 43
        status: 503
        is: [public, retryableOverHTTP]
        text: "The caller gave up before the handler had returned"
      - name: outbox_full
        number: 44
        status: 429
        is: [public, retryable, full]
        text: "A client does not take its pushes"
      - name: bad_payload
        number: 350
        status: 400
        is: [public, permanent]
        text: "A payload or a stored value does not fit its declared type, or the SDK has refused a value"
      - name: blocking_call
        number: 370
        status: 500
        is: [public, permanent, notInFrames]
        text: "A handler that writes used `node.Call`, `Push` or `CloseSession`. Use [`tx.Send`](../guides/background-work.md#messages), or call from a task"
      - name: upgrade_not_final
        number: 460
        status: 500
        text: "The feature is off until `baton upgrade finalize`"
      - name: no_app
        number: 400
        status: 503
        is: [public, retryable, refusal]
        text: "No app serves the session's type at its owner. Check the id, start the app, and let it reach every node"
      - name: app_crashed
        number: 401
        status: 500
        is: [public, handlerFailure]
        text: "Four apps were lost or blocked while they ran this request: see the app's log"
      - name: handler_timeout
        number: 355
        status: 500
        is: [public, handlerFailure]
        text: "The handler exceeded the server's time limit. Move slow work to a [task](../guides/background-work.md#tasks)"
      - name: state_too_new
        number: 361
        status: 503
        is: [public, retryableOverHTTP, endsSession, refusal]
        text: "No node runs a build that can read the session's state version: start one"
      - name: upgrade_failed
        number: 362
        status: 500
        is: [public, refusal, handlerFailure]
        text: "The upgrade hook or `migrate` has failed, and is retried: see the owner's log"
      - name: idempotency_key_reused
        number: 380
        status: 422
        is: [permanent, notInFrames]
        text: "The idempotency key was used with another method or input. Use a new key for each call"
      - name: too_many_keys
        number: 381
        status: 429
        is: [retryable, noRoom, refusal]
        text: "The caller has too many idempotency records: wait until some have expired"
      - name: inbox_full
        number: 351
        status: 409
        is: [public, refusal]
        text: "Too many [messages](../guides/background-work.md#messages) wait for a receiver. Call again later"
      - name: task_running
        number: 352
        status: 409
        is: [public]
        text: "The session already has this task: wait, cancel it, or use another key"
      - name: task_superseded
        number: 353
        status: 500
        is: [public]
        text: "The task was cancelled, or a later attempt has begun"
      - name: task_lost
        number: 354
        status: 500
        is: [public]
        text: "The last attempt of a task timed out, or its node was lost"
      - name: step_misuse
        number: 440
        status: 500
        is: [public, permanent]
        text: "A task has used [steps](../guides/workflows.md) in a way that cannot be replayed. The message shows the right code"
      - name: wait_ended
        number: 441
        status: 409
        is: [public, permanent]
        text: "The wait has a value already or has timed out, or its task is not running"
      - name: other_wait
        number: 443
        status: 409
        is: [public]
        text: "The task is in another wait: repeat the call later"
      - name: task_held
        number: 442
        status: 500
        is: [public]
        text: "The task [cannot go on](../guides/background-work.md#failed-work), or an operator has discarded it"
      - name: unknown_method
        number: 80
        status: 404
        is: [public]
        text: "The server has no handler of this name"
      - name: not_read_only
        number: 81
        status: 400
        is: [public, permanent]
        text: "The method may write: use `Call`, not `Query`. Or the client is a listener, which may only query"
      - name: handler_error
        number: 82
        status: 500
        is: [public, handlerFailure]
        text: "The handler has failed with an error that is no `AppError`. Only backends, `internal` callers and the log get its text"
      - name: application_error
        number: 84
        status: 409
        is: [public, refusesCredentials]
        text: "The application refused with a code of its own, which begins the message: compare it with `baton.AppCode`"
      - name: handler_panic
        number: 83
        status: 500
        is: [public, handlerFailure]
        text: "The handler panicked, and the stack is in the log of the node; or three nodes ended while it ran"

  - title: Limits and input
    codes:
      - name: bad_request
        number: 60
        status: 400
        is: [public, permanent]
        text: "A field is wrong; the message names it"
      - name: bad_session_id
        number: 61
        status: 400
        is: [public, permanent]
        text: "Too long, empty, or not printable UTF-8; or an id that is [reserved for logins](limits.md#sessions)"
      - name: bad_key
        number: 68
        status: 400
        is: [public, permanent]
      - name: value_too_large
        number: 62
        status: 413
        is: [public, permanent]
        text: "See [limits.md](limits.md)"
      - name: state_too_large
        number: 63
        status: 413
        is: [public, refusal, permanent]
      - name: frame_too_large
        number: 64
        status: 413
        is: [public, permanent]
      - name: reply_too_large
        number: 65
        status: 500
        is: [public, permanent]
      - name: collections_full
        number: 420
        status: 413
        is: [public, refusal]
        text: "The session has too many collections or items: delete some, or raise `session-items`"
      - name: too_many_items
        number: 421
        status: 413
        is: [public, permanent]
        text: "One run of a handler has read or changed [as many items as it may](limits.md#handlers-and-calls). Continue in another call, or read in a task"
      - name: budget_exceeded
        number: 66
        status: 429
        is: [public, retryable, full, noRoom, refusal]
        text: "All sessions together reached the disk budget, or [the disks are nearly full](../operations/troubleshooting.md#a-disk-is-full): close sessions, or see `baton status`"
      - name: quota_exceeded
        number: 340
        status: 429
        is: [public, noRoom, refusesCredentials, refusal]
        text: "The user, the session's opener or the API token is at its [quota](../security/users.md#quotas): delete data, or close sessions"
      - name: too_many
        number: 67
        status: 429
        is: [public, retryable, full, refusal]
        text: "Too many connections, sessions, streams or requests"
      - name: connection_full
        number: 223
        status: 503
        is: [retryable]
        text: "The connection carries as many sessions as it may"

  - title: Moves, drains and rebalances
    codes:
      - name: migration_active
        number: 100
        status: 500
        is: [notInFrames]
        text: "The session is already being moved"
      - name: unknown_migration
        number: 101
        status: 500
        is: [notInFrames]
        text: "The move does not exist, is over, or can no longer be aborted"
      - name: migration_ended
        number: 102
        status: 500
        is: [notInFrames]
      - name: migration_pivoted
        number: 103
        status: 500
        is: [notInFrames]
      - name: deadline_passed
        number: 104
        status: 500
        is: [notInFrames]
        text: "The move did not complete in time and was aborted"
      - name: change_mismatch
        number: 105
        status: 500
        is: [notInFrames]
        text: "The session or a node changed during the move, which was aborted"
      - name: not_attested
        number: 106
        status: 500
        is: [notInFrames]
      - name: source_stale
        number: 107
        status: 500
        is: [notInFrames]
      - name: target_stale
        number: 108
        status: 500
        is: [notInFrames]
      - name: same_node
        number: 109
        status: 500
        is: [notInFrames]
        text: "Choose another target; `no_target`: there is no other node"
      - name: target_draining
        number: 110
        status: 500
        is: [notInFrames]
      - name: no_target
        number: 123
        status: 500
        is: [notInFrames]
      - name: client_cannot_reach
        number: 120
        status: 500
        is: [notInFrames]
        text: "No client of the session can reach the target, not even through another node"
      - name: snapshot_bad
        number: 121
        status: 500
        is: [notInFrames]
        text: "The application's live state was damaged or is too large"
      - name: snapshot_too_large
        number: 122
        status: 500
        is: [notInFrames]
      - name: move_rejected
        number: 185
        status: 500
        is: [notInFrames]
        text: "The application or a node refused the move, or asks to wait"
        note: "by the source, the target or the application"
      - name: move_deferred
        number: 186
        status: 500
        is: [notInFrames]
        note: "by the source, the target or the application; retry later"
      - name: no_such_jump
        number: 360
        status: 500
        is: [notInFrames]
        text: "No [jump of log time](../operations/troubleshooting.md#the-clocks-are-wrong) is pending"
      - name: unknown_job
        number: 180
        status: 500
        is: [notInFrames]
        text: "The state of the drain or rebalance does not allow the command"
      - name: job_ended
        number: 181
        status: 500
        is: [notInFrames]
      - name: job_paused
        number: 182
        status: 500
        is: [notInFrames]
      - name: job_active
        number: 183
        status: 500
        is: [notInFrames]
        note: "the node has an open drain"
      - name: job_not_done
        number: 184
        status: 500
        is: [notInFrames]
        note: "there are sessions left"

  - title: Tokens and keys
    codes:
      - name: token_unknown
        number: 111
        status: 401
        is: [refusesCredentials, refusal]
        text: "The token was forged, was used before, or is not valid any more: get another one"
        note: "forged, or not of an active migration"
      - name: token_used
        number: 112
        status: 401
        is: [public, refusesCredentials, refusal]
      - name: token_expired
        number: 113
        status: 401
        is: [public, refusesCredentials, refusal]
      - name: token_revoked
        number: 114
        status: 401
        is: [refusal]
      - name: token_wrong_session
        number: 115
        status: 401
        is: [refusesCredentials, refusal]
        text: "The token is valid, but for something else"
      - name: token_wrong_target
        number: 116
        status: 500
        is: [notInFrames]
      - name: token_wrong_epoch
        number: 117
        status: 500
        is: [notInFrames]
      - name: token_wrong_cluster
        number: 118
        status: 401
        is: [refusal]
      - name: token_wrong_source
        number: 119
        status: 500
        is: [notInFrames]
      - name: token_wrong_name
        number: 330
        status: 500
        is: [notInFrames]
        note: "the token is for a node with another name"
      - name: no_authority
        number: 331
        status: 500
        is: [notInFrames]
        text: "No node has `ca.key`: issue the certificate with `baton pki issue`"
      - name: keys_rotated
        number: 210
        status: 500
        is: [notInFrames]
        text: "Another rotation came first"
      - name: key_unknown
        number: 211
        status: 401
        is: [refusal, notInFrames]
        text: "The key ring has no such key, or `cluster.key` belongs to another cluster"
        note: "the key's generation is not, or no longer, in the keyring"
      - name: keys_unreadable
        number: 212
        status: 500
        is: [notInFrames]
        note: "the keyring was encrypted with another cluster's secret"

  - title: Nodes and the cluster
    codes:
      - name: unknown_worker
        number: 140
        status: 500
        is: [notInFrames]
        text: "No such node: see `baton status`"
      - name: unknown_server
        number: 253
        status: 500
        is: [notInFrames]
      - name: unknown_cell
        number: 501
        status: 500
        is: [notInFrames]
        text: "No such [cell](../operations/cells.md): see `baton cells`"
      - name: predecessor_mismatch
        number: 142
        status: 500
        is: [notInFrames]
        text: "A former process of this node may still run"
      - name: predecessor_alive
        number: 250
        status: 500
        is: [notInFrames]
        note: "the former incarnation is not known to be gone: it must be fenced first"
      - name: already_initialised
        number: 143
        status: 500
        is: [notInFrames]
        text: "The directory or cluster exists already, or does not exist yet"
      - name: not_initialised
        number: 144
        status: 500
        is: [notInFrames]
      - name: wrong_cluster
        number: 145
        status: 500
        is: [public]
        text: "The address belongs to another cluster, or the cluster was restored: resume the session"
      - name: wrong_version
        number: 147
        status: 500
        text: "The builds are too far apart: see [upgrading.md](../operations/upgrading.md)"
      - name: name_in_use
        number: 148
        status: 500
        text: "The name of the node or cell is taken. The message says what to remove"
      - name: id_used
        number: 254
        status: 500
        is: [notInFrames]
        note: "the node id was used before, and its data is gone"
      - name: not_authorised
        number: 149
        status: 401
        is: [public, refusesCredentials, refusal]
        text: "The client's credentials do not allow this, or the certificate; the message says why"
      - name: quorum_at_risk
        number: 251
        status: 500
        is: [notInFrames]
        text: "The change would leave too few live voters: start a node first"
      - name: change_under_way
        number: 252
        status: 503
        is: [retryable, notInFrames]
        text: "Another change of the voters is in progress"
      - name: sessions_left
        number: 255
        status: 500
        is: [notInFrames]
        text: "The node still owns sessions: drain it"

  - title: Availability
    codes:
      - name: unavailable
        number: 160
        status: 503
        is: [public, retryable, elsewhere, refusal]
        text: "No node answered, or there is no quorum"
      - name: not_leader
        number: 161
        status: 503
        is: [retryable]
        text: "The leader is changing, or the [cell](../operations/cells.md#when-a-cell-is-down) that the message names is down"
      - name: retry
        number: 162
        status: 503
        is: [retryable]
      - name: shutting_down
        number: 163
        status: 503
        is: [retryable, elsewhere]
        text: "The node is stopping: use another"
      - name: overloaded
        number: 164
        status: 503
        is: [public, retryable, refusal]
        text: "The node has [too much work](../operations/troubleshooting.md#calls-are-refused)"
      - name: deadline_exceeded
        number: 165
        status: 504
        is: [public, retryable]
        text: "The deadline passed. A call may have taken effect, or may still: [repeat it with its idempotency key](../guides/back-ends.md#repeat-a-call-after-a-timeout)"
      - name: internal
        number: 166
        status: 500
        is: [public]
        text: "A fault of Baton: please report it with `baton debug`"

  - title: Inside the protocol
    intro: "Nodes and SDKs handle these codes themselves."
    codes:
      - name: not_owner
        number: 20
        status: 503
        is: [retryable, elsewhere]
        text: "The session has or gets another owner"
        note: "another node owns the session"
      - name: no_owner
        number: 21
        status: 503
        is: [retryable, elsewhere]
        note: "the session has no valid owner at the moment"
      - name: stale_epoch
        number: 23
        status: 503
        is: [retryable, elsewhere]
      - name: stale_incarnation
        number: 24
        status: 503
        is: [retryable, elsewhere]
      - name: frozen
        number: 25
        status: 503
        is: [retryable]
        note: "the session is being moved: retry shortly"
      - name: moved
        number: 26
        status: 503
        is: [retryable, elsewhere]
      - name: not_attached
        number: 8
        status: 503
        is: [public, retryable, elsewhere]
        text: "The client must first attach, or acknowledge replies"
      - name: reply_cache_full
        number: 42
        status: 429
        is: [retryable]
      - name: reply_gone
        number: 41
        status: 500
        text: "The reply was acknowledged before"
      - name: no_hook
        number: 356
        status: 500
        is: [notInFrames]
        text: "The application has no hook for a failure, so nothing more is to run"
      - name: owner_valid
        number: 22
        status: 500
        text: "The node is alive, so it keeps its sessions"
        note: "Assign refused: the owner is alive"
      - name: lease_held
        number: 233
        status: 500
        is: [notInFrames]
        note: "the worker still renews its lease and cannot be fenced"
      - name: worker_fenced
        number: 141
        status: 500
        is: [notInFrames]
        text: "Only between nodes"
      - name: lease_behind
        number: 230
        status: 500
        is: [notInFrames]
        note: "the server has not applied enough to promise"
      - name: lease_other_config
        number: 231
        status: 500
        is: [notInFrames]
        note: "another configuration of voters is in force"
      - name: lease_withdrawn
        number: 232
        status: 500
        is: [notInFrames]
        note: "the server has agreed to fence the incarnation"
      - name: other_cell
        number: 500
        status: 500
        is: [notInFrames]
        note: "another cell has the session, or keeps the setting. Clients never see this code"
      - name: handoff_ended
        number: 502
        status: 500
        is: [notInFrames]
        note: "the handoff of slots is over, or another one has replaced it"

  - title: HTTP API
    codes:
      - name: key_not_found
        number: 390
        status: 404
        is: [notInFrames]
        text: "The session's state has no such key"
      - name: condition_failed
        number: 394
        status: 409
        is: [public, notInFrames]
        text: "The session has another version than your update requires: read it again. Or the site accepts no [import](../../sdk/LOGINS.md#import). Or a revocation holds, but [may have left logins](../security/users.md#a-users-logins): repeat it"
      - name: unknown_route
        number: 391
        status: 404
        is: [notInFrames]
        text: "The API has no such path, or the path has no such HTTP method: see `/v1/openapi.json`"
      - name: request_too_large
        number: 392
        status: 413
        is: [public, permanent, notInFrames]
        text: "The body is larger than the limit in the message"
      - name: request_timeout
        number: 393
        status: 408
        is: [notInFrames]
        text: "The body did not arrive in time, and the request did not run"

  - title: Streams
    codes:
      - name: stream_lost
        number: 200
        status: 500
        is: [public]
        text: "The client was away for more than a minute, or the session was restored: open a new stream"
      - name: stream_too_slow
        number: 203
        status: 500
        is: [public]
        text: "Too many messages waited for the client: open a new stream, and read it without pausing"
      - name: stream_ended
        number: 202
        status: 500
        is: [public, permanent]
        text: "The stream has closed, or you have ended your messages, so nothing more can be sent"
