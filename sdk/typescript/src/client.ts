// The client of Baton's HTTP API. This file has no imports and needs only fetch, so a page can load it as it is.

/** A refusal by the cluster or a handler, or a deadline that has passed. */
export class BatonError extends Error {
  override name = 'BatonError'
  /** One of Baton's codes, such as `unknown_session`; see docs/errors.md. */
  readonly code: string
  /** The code of the handler's AppError, if `code` is `application_error`. */
  readonly appCode: string | undefined
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  /** A retry with `idempotencyKey` may succeed. The request may have taken effect already. */
  readonly retryable: boolean
  /** The key that the failed request had, if it can change the session. */
  idempotencyKey: string | undefined

  constructor(code: string, message: string, details: { appCode?: string; status?: number; retryable?: boolean; cause?: unknown } = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause })
    this.code = code
    this.appCode = details.appCode
    this.status = details.status ?? 0
    this.retryable = details.retryable ?? false
  }
}

export interface ConnectOptions {
  /** The URLs of the nodes, as a list or separated by commas. The default is BATON_NODES, or the page's origin. */
  nodes?: string | readonly string[]
  /** A back end's API token. The default is BATON_TOKEN. Never give it to a page. */
  token?: string
  /** A page's credentials, such as a JWT or an open token. A function is called for each request. */
  credentials?: string | (() => string | Promise<string>)
  /** The time limit of a request, with all retries. The default is 15 seconds. */
  timeoutMs?: number
  /** After this time without a response, a request is also sent to the next node. It then doubles. The default is one second. */
  attemptTimeoutMs?: number
}

export interface RequestOptions {
  timeoutMs?: number
  signal?: AbortSignal
}

export interface WriteOptions extends RequestOptions {
  /** Requests with the same key take effect once within ten minutes. The default is a random key. */
  idempotencyKey?: string
  /** Opens the session first if it does not exist. Only for back ends. */
  open?: boolean
}

export interface OpenOptions extends RequestOptions {
  /** The session expires after it has been unused for so long: 90 days at most, or 'never'. */
  ttlSeconds?: number | 'never'
  /** Lets several clients attach at once. */
  shared?: boolean
  /** The user to whom the session belongs. Only for back ends. */
  identity?: string
  /** 32 bytes in base64. The default is random. Repeating `open` with the same secret returns the ticket again. */
  secret?: string
}

/**
 * A push, or the notice that `missed` pushes are lost. `missed` is 0 if their number is not known: the position was of
 * another session with this id, or from before a restore. `id` is an opaque position for `after`.
 */
export type PushEvent =
  | { type: 'push'; id: string; topic?: string; value?: any; text?: string; base64?: string }
  | { type: 'gap'; id: string; missed: number }

type AnyType = { types: { calls: any; queries: any } }
type InputOf<H> = H extends { schema: { '~standard': { types?: { input: infer Input } | undefined } } } ? Input
  : H extends (context: any, ...input: infer Input) => any ? (Input extends [] ? void : Input[0]) : unknown

/** The handlers that `call` accepts: calls and queries. */
export type Calls<T extends AnyType> = T['types']['calls'] & T['types']['queries']
export type Queries<T extends AnyType> = T['types']['queries']
/** The arguments after a method's name: the handler's input, which is optional if it may be undefined. */
export type Arguments<H, Options> = undefined extends InputOf<H> ? [input?: InputOf<H>, options?: Options] : [input: InputOf<H>, options?: Options]
/** A handler's reply. Undefined arrives as null. */
export type Reply<H> = 0 extends 1 & H ? any : H extends (...args: any) => infer R ? NullIfVoid<Awaited<R>> : unknown
type NullIfVoid<R> = R extends void ? null : R

/** Returns a client. It opens no connection, and has nothing to close. It throws a TypeError without nodes. */
export function connect(options: ConnectOptions = {}): Client { return new Client(options) }

export class Client {
  readonly #transport: Transport
  readonly #token: string | undefined

  constructor(options: ConnectOptions) {
    const env = (globalThis as { process?: { env?: Record<string, string | undefined> } }).process?.env
    const given = options.nodes ?? env?.BATON_NODES ?? globalThis.location?.origin ?? ''
    const nodes = (typeof given === 'string' ? given.split(',') : given).map(url => url.trim().replace(/\/+$/, '')).filter(Boolean)
    if (nodes.length === 0 || !nodes.every(url => /^https?:\/\/./.test(url))) {
      throw new TypeError('set nodes or BATON_NODES to URLs such as http://127.0.0.1:7400')
    }
    this.#transport = new Transport(nodes, options)
    this.#token = options.token ?? env?.BATON_TOKEN
  }

  /** Returns a handle of a session, without a request. `T` is `typeof` a result of `defineSession`. */
  session<T extends AnyType = AnyType>(id: string): Session<T> { return new Session(this.#transport, id, this.#token) }

  /** Returns a handle that uses a ticket from `open` instead of the API token. It throws a TypeError for an invalid ticket. */
  resume<T extends AnyType = AnyType>(ticket: string): Session<T> {
    let id: string
    try {
      id = JSON.parse(new TextDecoder().decode(Uint8Array.from(atob(ticket), c => c.charCodeAt(0)))).id
    } catch (cause) {
      throw new TypeError('invalid ticket: pass the result of session.open()', { cause })
    }
    return new Session(this.#transport, id, ticket)
  }
}

/** A handle of one session. Its requests fail with a BatonError, or with the reason of their signal. */
export class Session<T extends AnyType = AnyType> {
  readonly #transport: Transport
  readonly #path: string
  #bearer: string | undefined

  constructor(transport: Transport, readonly id: string, bearer: string | undefined) {
    this.#transport = transport
    this.#path = `/v1/sessions/${pathSegment(id)}`
    this.#bearer = bearer
  }

  /**
   * Creates the session, and returns its ticket. It fails with `session_exists` if the id is in use. A handle
   * without an API token uses the ticket from then on.
   */
  async open(options: OpenOptions = {}): Promise<string> {
    const secret = options.secret ?? btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))
    const { value } = await this.#send('PUT', '', { ttl_s: options.ttlSeconds, shared: options.shared, identity: options.identity, secret }, options, randomKey())
    if (!value.ticket) throw new BatonError('session_exists', `the session ${this.id} exists: resume it with its ticket, or choose another id`, { status: 200 })
    this.#bearer ??= value.ticket
    return value.ticket
  }

  /** Deletes the session, and succeeds if there is none. Its retries never delete a later session with the same id. */
  async close(options: RequestOptions = {}): Promise<void> {
    try {
      await this.#send('DELETE', '', undefined, options, randomKey())
    } catch (error) {
      if (!hasCode(error, 'unknown_session', 'session_closed', 'session_expired')) throw error
    }
  }

  /** Runs a handler. It takes effect once, however often the request is retried. */
  async call<Name extends keyof Calls<T> & string>(method: Name, ...[input, options = {}]: Arguments<Calls<T>[Name], WriteOptions>): Promise<Reply<Calls<T>[Name]>> {
    return this.#write('POST', `/calls/${pathSegment(method)}`, input, options)
  }

  /** Runs a read-only handler, which sees all acknowledged calls. */
  async query<Name extends keyof Queries<T> & string>(method: Name, ...args: Arguments<Queries<T>[Name], RequestOptions>): Promise<Reply<Queries<T>[Name]>> {
    return (await this.snapshot(method, ...args)).value
  }

  /** Like `query`, and also returns the last push that the state includes. Continue with `pushes({ after: lastPush })`. */
  async snapshot<Name extends keyof Queries<T> & string>(method: Name, ...[input, options = {}]: Arguments<Queries<T>[Name], RequestOptions>): Promise<{ value: Reply<Queries<T>[Name]>; lastPush: string }> {
    const { value, headers } = await this.#send('POST', `/queries/${pathSegment(method)}`, input, options)
    return { value, lastPush: headers.get('baton-last-push')! }
  }

  /** Returns a token that only listens, and the URL for an EventSource. It lasts 900 seconds by default, and at most 3,600. */
  async listenToken(options: RequestOptions & { ttlSeconds?: number; open?: boolean } = {}): Promise<{ token: string; url: string; expiresInSeconds: number }> {
    const { value, node } = await this.#send('POST', `/listen-tokens${options.open ? '?open' : ''}`, { ttl_s: options.ttlSeconds }, options)
    return { token: value.token, url: node + value.url, expiresInSeconds: value.expires_in_s }
  }

  /**
   * Yields the pushes after a position, each once and in order. `after` is an event's `id`, a snapshot's `lastPush`,
   * or 0 for the session's beginning. The default is the start of the iteration.
   * It reconnects at any node, without a time limit. It ends when the session is closed or the
   * signal aborts, and throws a BatonError if the session expires or the access ends.
   */
  async *pushes({ after, signal }: { after?: string | 0; signal?: AbortSignal } = {}): AsyncGenerator<PushEvent, void> {
    const position = { after }
    for (let failures = 0; !signal?.aborted; failures++) {
      const node = this.#transport.node
      try {
        for await (const event of readPushes(node + this.#path, await this.#transport.authHeaders(this.#bearer), position, signal)) {
          failures = 0
          if (signal?.aborted) return
          yield event
        }
      } catch (error) {
        if (signal?.aborted || hasCode(error, 'session_closed')) return
        if (!(error instanceof BatonError && error.retryable)) throw error
      }
      this.#transport.avoid(node)
      await new Promise(resolve => setTimeout(resolve, this.#transport.retryDelayMs(failures)))
    }
  }

  /** Returns the value of a key of the built-in key-value methods, or undefined. They never reach an app's state. */
  async get<Value = unknown>(key: string, options: RequestOptions = {}): Promise<Value | undefined> {
    try {
      return (await this.#send('GET', `/keys/${pathSegment(key)}`, undefined, options)).value
    } catch (error) {
      if (hasCode(error, 'key_not_found')) return undefined
      throw error
    }
  }

  async put(key: string, value: unknown, options: WriteOptions = {}): Promise<void> {
    await this.#write('PUT', `/keys/${pathSegment(key)}`, value ?? null, options)
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: string, options: WriteOptions = {}): Promise<boolean> {
    return this.#write('DELETE', `/keys/${pathSegment(key)}`, undefined, options)
  }

  /** Adds an integer to a key, which starts at 0, and returns the sum. */
  async incr(key: string, by = 1, options: WriteOptions = {}): Promise<number> {
    return this.#write('POST', `/keys/${pathSegment(key)}/incr`, { by }, options)
  }

  /** Sets a key if its value is `old`, and returns whether it did. If `old` is undefined, the key must not exist. */
  async cas(key: string, old: unknown, value: unknown, options: WriteOptions = {}): Promise<boolean> {
    return this.#write('POST', `/keys/${pathSegment(key)}/cas`, { old, value: value ?? null }, options)
  }

  async #write(method: string, path: string, body: unknown, options: WriteOptions): Promise<any> {
    const key = options.idempotencyKey ?? randomKey()
    try {
      return (await this.#send(method, options.open ? `${path}?open` : path, body, options, key)).value
    } catch (error) {
      if (error instanceof BatonError) error.idempotencyKey = key
      throw error
    }
  }

  async #send(method: string, path: string, input: unknown, options: RequestOptions, key?: string): Promise<Answer> {
    const body = JSON.stringify(input, rejectNonFinite)
    const headers = await this.#transport.authHeaders(this.#bearer)
    if (key !== undefined) headers.set('idempotency-key', key)
    if (body !== undefined) headers.set('content-type', 'application/json')
    return this.#transport.send(this.#path + path, { method, headers, body }, options)
  }
}

interface Answer { value: any; headers: Headers; node: string }

/** Sends requests to the node that has last responded, and retries them at the others. */
class Transport {
  #preferred: number

  constructor(private readonly nodes: readonly string[], private readonly options: ConnectOptions) {
    this.#preferred = Math.floor(Math.random() * nodes.length)
  }

  get node(): string { return this.nodes[this.#preferred]! }

  avoid(node: string): void {
    if (node === this.node) this.#preferred = (this.#preferred + 1) % this.nodes.length
  }

  /** Each node is tried at once. After that the delay grows from 20 to 500 ms, with jitter. */
  retryDelayMs(failures: number): number {
    const beyond = failures + 1 - this.nodes.length
    return beyond < 0 ? 0 : Math.min(20 * 1.5 ** beyond, 500) * (0.5 + Math.random() / 2)
  }

  async authHeaders(bearer: string | undefined): Promise<Headers> {
    const { credentials } = this.options
    const headers = new Headers()
    if (bearer) headers.set('authorization', `Bearer ${bearer}`)
    if (credentials) headers.set('baton-credentials', typeof credentials === 'function' ? await credentials() : credentials)
    return headers
  }

  // An attempt that times out stays open beside the next attempt. To abort it would cancel a handler that is
  // merely slow, and the idempotency key lets only one attempt take effect.
  send(path: string, request: { method: string; headers: Headers; body: string | undefined }, options: RequestOptions): Promise<Answer> {
    const { signal, timeoutMs = this.options.timeoutMs ?? 15_000 } = options
    signal?.throwIfAborted()
    return new Promise((resolve, reject) => {
      const deadline = performance.now() + timeoutMs
      const attempts = new AbortController()
      let attemptTimeoutMs = this.options.attemptTimeoutMs ?? 1000
      let started = 0, pending = 0, failures = 0, ended = false
      let lastError: BatonError | undefined
      let nextAttempt: ReturnType<typeof setTimeout>

      const end = <V>(settle: (value: V) => void, value: V) => {
        ended = true
        clearTimeout(nextAttempt)
        clearTimeout(deadlineTimer)
        signal?.removeEventListener('abort', onAbort)
        if (pending > 0) attempts.abort()
        settle(value)
      }
      const onAbort = () => end(reject, signal?.reason)
      const deadlineTimer = setTimeout(() => end(reject, lastError?.status ? lastError : new BatonError('deadline_exceeded',
        `no response within ${timeoutMs} ms${lastError ? `; ${lastError.message}` : ''}`, { retryable: true, cause: lastError })), Math.min(timeoutMs, 2 ** 31 - 1))

      const attempt = () => {
        const node = this.node, number = ++started
        pending++
        nextAttempt = setTimeout(() => {
          attemptTimeoutMs *= 2
          this.avoid(node)
          attempt()
        }, attemptTimeoutMs)
        // The node's deadline is a little earlier, so that its reason, such as no_app, arrives in time.
        const leftMs = deadline - performance.now()
        request.headers.set('baton-timeout-ms', String(Math.ceil(Math.min(Math.max(leftMs - Math.min(leftMs / 10, 250), 1), 60_000))))
        fetchAnswer(node, path, { ...request, signal: attempts.signal }).then(answer => {
          pending--
          if (ended) return
          this.#preferred = this.nodes.indexOf(node)
          end(resolve, answer)
        }, (error: BatonError) => {
          pending--
          if (ended) return
          if (!error.retryable) return end(reject, error)
          if (!lastError?.status || (error.status && error.code !== 'deadline_exceeded')) lastError = error
          if (number < started) return // A later attempt has replaced this attempt.
          this.avoid(node)
          clearTimeout(nextAttempt)
          nextAttempt = setTimeout(attempt, this.retryDelayMs(failures++))
        })
      }
      signal?.addEventListener('abort', onAbort)
      attempt()
    })
  }
}

async function fetchAnswer(node: string, path: string, request: RequestInit): Promise<Answer> {
  try {
    const response = await fetch(node + path, { ...request, redirect: 'manual' }) // a redirect could lead from https to http
    if (!response.ok) throw await readError(response)
    const text = await response.text()
    return { value: text ? parseJSON(text) : null, headers: response.headers, node }
  } catch (error) {
    throw toBatonError(error, node)
  }
}

async function readError(response: Response): Promise<BatonError> {
  const { status } = response
  const text = await response.text()
  try {
    const { code, message, app_code, retryable } = JSON.parse(text)
    if (typeof code === 'string') return new BatonError(code, message, { status, appCode: app_code, retryable: retryable === true })
  } catch { /* The response is from a proxy. */ }
  const retryable = status === 429 || status >= 502
  return new BatonError(retryable ? 'unavailable' : 'bad_response', `HTTP status ${status} from ${response.url}, which is not Baton's response`, { status, retryable })
}

function parseJSON(text: string): any {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new BatonError('bad_response', 'the response is not JSON: check the URLs of the nodes', { cause })
  }
}

// Every error that is not a BatonError comes from the network.
function toBatonError(error: unknown, url: string): BatonError {
  if (error instanceof BatonError) return error
  const { message } = ((error as Error)?.cause ?? error ?? {}) as Error
  return new BatonError('unavailable', `cannot reach ${url}: ${message}`, { retryable: true, cause: error })
}

// A node responds within three seconds, and then sends a heartbeat every ten seconds. A stream that is silent for longer is dead.
const streamOpenTimeoutMs = 5000
const streamSilenceMs = 25_000

// Reads one stream of server-sent events (WHATWG HTML, section 9.2), and advances `position`.
async function* readPushes(sessionURL: string, headers: Headers, position: { after: string | 0 | undefined }, signal: AbortSignal | undefined): AsyncGenerator<PushEvent, void> {
  const stream = new AbortController()
  const abort = () => stream.abort()
  const within = <V>(ms: number, promise: Promise<V>) => {
    const timer = setTimeout(abort, ms)
    return promise.finally(() => clearTimeout(timer))
  }
  signal?.throwIfAborted()
  signal?.addEventListener('abort', abort)
  try {
    const query = position.after === undefined ? '' : `?after=${encodeURIComponent(position.after)}`
    const response = await within(streamOpenTimeoutMs, fetch(`${sessionURL}/pushes${query}`, { headers, signal: stream.signal, cache: 'no-store', redirect: 'manual' }))
    if (!response.ok) throw await within(streamOpenTimeoutMs, readError(response))
    if (!response.body || !response.headers.get('content-type')?.startsWith('text/event-stream')) {
      throw new BatonError('bad_response', 'the response is not an event stream: check the URLs of the nodes')
    }
    const reader = response.body.getReader(), decoder = new TextDecoder()
    for (let rest = ''; ;) {
      const chunk = await within(streamSilenceMs, reader.read())
      if (chunk.done) return
      const blocks = (rest + decoder.decode(chunk.value, { stream: true })).split(/\r?\n\r?\n/)
      rest = blocks.pop()!
      for (const block of blocks) {
        const { id, event, data } = parseEvent(block)
        if (event === 'end') {
          const { code, message, retryable } = parseJSON(data)
          throw new BatonError(code, message, { retryable: retryable === true })
        }
        if (id === undefined) continue
        position.after = id
        if (event === 'gap') yield { type: 'gap', id, missed: parseJSON(data).missed }
        else if (data && !event) yield { ...parseJSON(data), type: 'push', id }
      }
    }
  } catch (error) {
    throw toBatonError(error, sessionURL)
  } finally {
    signal?.removeEventListener('abort', abort)
    abort()
  }
}

function parseEvent(block: string): { id?: string; event?: string; data: string } {
  const fields: ReturnType<typeof parseEvent> = { data: '' }
  for (const line of block.split(/\r?\n/)) {
    if (line.startsWith('id:')) fields.id = line.slice(3).trim()
    else if (line.startsWith('event:')) fields.event = line.slice(6).trim()
    else if (line.startsWith('data:')) fields.data += line.slice(5) + '\n'
  }
  return fields
}

// fetch resolves the segments "." and "..", also if they are escaped, and would request another resource.
function pathSegment(text: string): string {
  if (typeof text !== 'string' || /^\.{0,2}$/.test(text)) throw new TypeError(`invalid id, method or key ${JSON.stringify(text)}`)
  return encodeURIComponent(text)
}

function randomKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, '0')).join('')
}

function rejectNonFinite(_key: string, value: unknown): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new TypeError(`the input contains ${value}, which is not JSON`)
  return value
}

function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof BatonError && codes.includes(error.code)
}
