/** Payloads are bytes. A string is sent as UTF-8, a typed array or DataView as the bytes that it covers. Any other value is a TypeError: use JSON.stringify(value), or await blob.arrayBuffer(). */
export type Payload = string | ArrayBufferLike | ArrayBufferView

export interface CallOptions {
  /** Gives up waiting. It replaces the session's timeout. */
  signal?: AbortSignal
  /** Gives up after so many ms, with deadline_exceeded. Default: the session's timeout. */
  timeout?: number
  /** The caller's span, as the header of W3C Trace Context. The spans of the request become its children. */
  traceparent?: string
}

/** What a reply or a push carries: bytes that read as text where text is expected. */
export class Data extends Uint8Array {
  /** Of a push: how many pushes were lost before this one. Almost always 0. */
  readonly missed: number
  toString(): string
}

export interface Options {
  /** Gives up opening or resuming, which rejects with the signal's reason, or after a timeout with deadline_exceeded and what the last node answered. Default: after 10 seconds. */
  signal?: AbortSignal
  /** What the cluster's authorization asks for, for example a JSON Web Token. It is sent with each attachment, also after a move or a crash. A function is called first, and again when a node refuses its last result; the session ends if that fails or is refused too. */
  credentials?: Payload | ((session: string) => Payload | Promise<Payload>)
  /** How long call, query, detach and close wait, in ms. Default: 15000. With Infinity they wait until a node answers. */
  timeout?: number
  /** Only this transport. Default: WebTransport in Chromium if UDP is not blocked, otherwise WebSocket. */
  transport?: 'webtransport' | 'websocket'
  /** SHA-256, in base64, of the certificates that nodes without a public one use: `baton web hashes`. Nodes at http:// addresses are asked for them. */
  hashes?: string[]
}

export interface OpenOptions extends Options {
  /** Default: a generated one, which every user with a JSON Web Token may open. Pages of insecure origins get a random one instead. */
  id?: string
  /** Seconds that the session outlives its last client: up to 90 days, or 'never'. Default: an hour. */
  ttl?: number | 'never'
  /** Several clients may attach at the same time, each with the ticket. */
  shared?: boolean
}

export type State =
  /** A node serves the session. pause is how long none did, in ms; planned: by a move, not after a crash; gap: what the application keeps in memory only was lost; missed: so many pushes were lost to this client while it was away. The next push says so, too. */
  | { is: 'live', node: string, planned: boolean, pause: number, gap: boolean, missed: number }
  /** No node serves the session now. Calls wait until their timeout. error says what the last node answered. */
  | { is: 'away', error?: Error }
  /** The session has ended for this client. */
  | { is: 'ended', error: BatonError }

/** Iterate over a session to receive its pushes: in order, without duplicates. The loop throws a BatonError when the session ends for this client, except by its own close or detach. */
export interface Session extends AsyncIterable<Data> {
  readonly id: string
  /** Takes up the session after a reload, or on another device: see resume. It gives the same access as this client's secret: see narrow. */
  readonly ticket: string
  /** What this client may do. Each permission includes the ones before it. */
  readonly permission: 'listen' | 'call' | 'close' | 'internal'
  readonly state: State
  /** Is called after each change of state. */
  onstate: ((state: State) => void) | null
  /** Takes effect once, whatever crashes or moves. Rejects with BatonError. A call that was given up, after its timeout or by its signal, takes effect once or never. */
  call(method: string, payload?: Payload, options?: CallOptions): Promise<Data>
  /** Reads. Sees every call that was answered before. */
  query(method: string, payload?: Payload, options?: CallOptions): Promise<Data>
  /** Waits for the outcome of earlier calls, then leaves the session, which lives on for its ttl. Later calls reject with not_attached. After the timeout the client has left all the same, and calls without an outcome reject with deadline_exceeded. */
  detach(options?: CallOptions): Promise<void>
  /** Waits like detach, then ends the session and deletes its state. If it rejects, for example with deadline_exceeded, the client has left and the session may live on for its ttl. Without the permission close it rejects with permission_denied, and the client stays. */
  close(options?: CallOptions): Promise<void>
}

/** A session that this client only reads. */
export type Listener = Omit<Session, 'call' | 'close'>

/** A refusal. Codes never change their meaning: unknown_session, handler_error, … */
export class BatonError extends Error {
  readonly code: string
  readonly number: number
  /** The application's own code, where code is application_error: insufficient_funds, … */
  readonly appCode?: string
}

/** Opens a new session. nodes are addresses like https://node-1:7400, some of the cluster's, or that of a load balancer before them. Default: where this module came from. */
export function open(nodes?: string | string[], options?: OpenOptions): Promise<Session>
/** Attaches to the session of a ticket, which also knows nodes. */
export function resume(nodes: string | string[] | undefined, ticket: string, options?: Options): Promise<Session>

/** Attaches to the session of a ticket as a listener, which receives pushes and may query. A session can have thousands of them: they do not keep it from expiring, and take no place of a client. */
export function listen(nodes: string | string[] | undefined, ticket: string, options?: Options): Promise<Listener>

/** Returns a ticket of the same session that gives at most this permission. A wider ticket cannot be derived from it. Pages need a secure origin for this. */
export function narrow(ticket: string, permission: 'listen' | 'call' | 'close'): Promise<string>

/** Encodes and decodes messages of the protocol, as {field number: value}. For tests. */
export function encode(fields: Record<number, unknown>): Uint8Array
export function decode(b: Uint8Array): Record<number, unknown>
