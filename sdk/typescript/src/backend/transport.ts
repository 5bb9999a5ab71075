import type { BatonError } from '../client.js'
import type { Answer, BackEndRequest, BackEndTransport, HTTPTransport } from '../client/http.js'
import { jittered, type Limit, within } from '../client/time.js'
import { Dialer } from './dialer.js'
import type { Owners } from './owners.js'
import type { LateResponse, Socket, SocketResponse } from './socket.js'
import { activeTraceparent } from './trace.js'

const quickRoutes = /^\/v1\/(logins\/[^/]+\/(load|prolong|save|end)$|sessions\/[^/]+\/keys)/
const sessionRoute = /^\/v1\/sessions\/[^/]+$/
const handlerRoute = /^\/v1\/sessions\/[^/]+\/((?:calls|queries)\/(?!kv\.)[^?]+)/
/** Larger requests would hold up the others on the socket. */
const bodyBytesMax = 64 << 10
const headBytesMax = 8 << 10
const silenceMs = 1000
const nodeTimeoutMaxMs = 60_000
/** The status with which a node sends a request from its socket to HTTP. */
const statusUseHTTP = 421
/** After that status a method uses HTTP for so long. Otherwise each query with a large reply would run twice. */
const detourMs = 10_000

/** A request on its way. `method` is set if it runs a handler. */
interface Sending {
  request: BackEndRequest
  method: string | undefined
  signal: AbortSignal | undefined
  deadline: number
}

/**
 * Sends a back end's requests for logins, keys and handlers. The first attempt goes over a WebSocket, which costs a fraction of
 * `fetch`. If that is missing, fails or stays silent, the request goes on over HTTP under the same idempotency key.
 *
 * Logins and keys share a socket to the leader. Handlers have one to each node, so that no slow handler delays a login.
 */
export class Transport implements BackEndTransport {
  readonly #dialer: Dialer
  readonly #callDialers = new Map<string, Dialer>()
  /** The methods that use HTTP for now. */
  readonly #detours = new Set<string>()
  #noHeaders: Headers | undefined

  constructor(
    private readonly http: HTTPTransport,
    private readonly owners: Owners,
    private readonly token: string,
  ) {
    this.#dialer = new Dialer(owners, token)
  }

  carries(verb: string, path: string): boolean {
    return quickRoutes.test(path) || handlerRoute.test(path) || (verb === 'DELETE' && sessionRoute.test(path))
  }

  async send(request: BackEndRequest, { timeoutMs, signal }: Limit): Promise<Answer> {
    signal?.throwIfAborted()
    const method = handlerRoute.exec(request.path)?.[1]
    const sending = { request, method, signal, deadline: performance.now() + timeoutMs }
    const isCarried = method ? !this.#detours.has(method) : this.carries(request.verb, request.path)
    const head = isCarried && encodeHead(request)
    const dialer = method ? this.#callDialers.get(this.owners.choose(request.path) ?? this.http.node) : this.#dialer
    const socket = dialer?.socket
    if (head && socket && (!method || socket.carriesCalls) && request.body.length <= bodyBytesMax) {
      const answer = await this.#attempt(dialer, socket, head, sending)
      if (answer) return answer
    }
    const answer = await this.#sendOverHTTP(sending)
    if (head && !method) this.#dialer.noteReachable(answer.node)
    else if (head && answer.headers.has('baton-carries')) this.#dialForCalls(answer.node)
    return answer
  }

  #dialForCalls(url: string): void {
    const dialer = this.#callDialers.get(url) ?? new Dialer(this.owners, this.token)
    this.#callDialers.set(url, dialer)
    dialer.noteReachable(url)
  }

  /** Returns nothing if the request must go on over HTTP. */
  async #attempt(dialer: Dialer, socket: Socket, head: string, sending: Sending): Promise<Answer | undefined> {
    const { request, method, signal, deadline } = sending
    const sentAt = performance.now()
    const response = await socket.exchange(head, request.body, {
      timeoutMs: Math.ceil(Math.min(Math.max((deadline - sentAt) * 0.9, 1), nodeTimeoutMaxMs)),
      patienceMs: Math.min(method ? Infinity : silenceMs, this.http.attemptTimeoutMs, deadline - sentAt),
      signal,
      runsHandler: method !== undefined,
    })
    signal?.throwIfAborted()
    if (!response || 'cancel' in response) {
      dialer.noteFailure(socket)
      this.#avoid(socket.url, sentAt)
      return response && this.#race(socket, response, sending)
    }
    const outcome = this.#read(socket, response, sending)
    if (!outcome || 'node' in outcome) return outcome
    const { error, headers } = outcome
    if (!method && !(headers.has('retry-after') && headers.has('baton-leader'))) {
      socket.retire() // the node may be cut off from its cluster
      this.#avoid(socket.url, sentAt)
    } else if (method && error.code !== 'overloaded') this.#avoid(socket.url, sentAt)
    await pause(error, { timeoutMs: deadline - performance.now(), signal })
    return undefined
  }

  /** Returns the answer, a retryable error, or nothing if the node asks for HTTP. Throws a final error. */
  #read(
    socket: Socket,
    { status, head, body }: SocketResponse,
    { request, method }: Sending,
  ): Answer | { error: BatonError; headers: Headers } | undefined {
    if (status === statusUseHTTP) {
      if (method && this.#detours.size < this.#detours.add(method).size)
        setTimeout(() => this.#detours.delete(method), detourMs).unref()
      return undefined
    }
    const headers = head || method ? decodeHead(head) : (this.#noHeaders ??= new Headers())
    if (status >= 300) {
      const error = this.http.parseError(status, body.toString(), headers, socket.url, request.inspect)
      if (!error.retryable) throw error
      return { error, headers }
    }
    const answer = { body, headers, node: socket.url }
    this.http.prefer(socket.url)
    if (method) {
      headers.set('baton-node', socket.node)
      this.owners.learn(request.path, answer)
    } else this.#dialer.noteLeader(socket, head ? headers.get('baton-leader') : null)
    return answer
  }

  /** Repeats a request over HTTP while its handler may still answer on the socket. The first final outcome counts. */
  async #race(socket: Socket, late: LateResponse, sending: Sending): Promise<Answer> {
    const others = new AbortController()
    const signal = sending.signal ? AbortSignal.any([sending.signal, others.signal]) : others.signal
    const overHTTP = this.#sendOverHTTP({ ...sending, signal })
    const overSocket = late.response.then(response => {
      const outcome = response && this.#read(socket, response, sending)
      return outcome && 'node' in outcome ? outcome : overHTTP
    })
    try {
      return await Promise.race([overHTTP, overSocket])
    } finally {
      others.abort()
      late.cancel()
    }
  }

  #avoid(url: string, sentAt: number): void {
    this.owners.forget(url)
    this.http.avoid(url, sentAt)
  }

  #sendOverHTTP({ request, signal, deadline }: Sending): Promise<Answer> {
    const { verb, path, body, isRaw, key, traceparent, inspect } = request
    const limit = { timeoutMs: Math.max(Math.round(deadline - performance.now()), 0), signal }
    const headers = new Headers({ authorization: `Bearer ${this.token}` })
    if (key !== undefined) headers.set('idempotency-key', key)
    if (traceparent) headers.set('traceparent', traceparent)
    if (isRaw || body.length > 0) headers.set('content-type', isRaw ? 'application/octet-stream' : 'application/json')
    return this.http.send(path, { method: verb, headers, body: body.length > 0 ? body : undefined, inspect }, limit)
  }
}

/** Waits for as long as an overloaded node has asked, and fails with its error if the limit comes first. */
async function pause(error: BatonError, limit: Limit): Promise<void> {
  if (error.retryAfterMs === 0) return
  let timer: ReturnType<typeof setTimeout> | undefined
  const paused = new Promise(resolve => (timer = setTimeout(resolve, jittered(error.retryAfterMs))))
  await within(limit, paused, () => error).finally(() => clearTimeout(timer))
}

/** Returns nothing for an unusual header, which `fetch` then normalizes or refuses. */
function encodeHead({ verb, path, isRaw, key, traceparent = activeTraceparent() }: BackEndRequest): string | undefined {
  const isPlain = (value: string) => /^[!-~]+$/.test(value)
  if ((key !== undefined && !isPlain(key)) || (traceparent && !isPlain(traceparent))) return undefined
  let head = `${verb} ${path}`
  if (key !== undefined) head += `\nIdempotency-Key:${key}`
  if (isRaw) head += '\nContent-Type:application/octet-stream'
  if (traceparent) head += `\nTraceparent:${traceparent}`
  return head.length <= headBytesMax ? head : undefined
}

function decodeHead(head: string): Headers {
  const headers = new Headers()
  for (const [, name, value] of head.matchAll(/^([\w-]+):([ -~]*)$/gm)) headers.set(name!, value!)
  return headers
}
