// A back end's WebSocket to one node. Only Transport imports this module, and only when it dials, because some hosts
// lack the package ws.
import WebSocket from 'ws'

const subprotocol = 'baton-backend.1'
/** Ends each message. A proxy that reloads can put its close frame into a message, which then ends otherwise. */
const trailer = Buffer.from('baton.1\n')
/** A record begins with its id (4 bytes), a timeout or a status (2), and the lengths of its head (2) and body (4). */
const headerBytes = 12
const messageBytesMax = 256 << 10
const dialTimeoutMs = 5000
/** A node closes a socket after 30 seconds without a message. */
const idleMs = 25_000

export interface SocketResponse {
  status: number
  /** Lines of the form Name:value. It is empty if the node has served the request as the leader. */
  head: string
  body: Buffer
}

/** The rest of a request that has not been answered in time. Call `cancel` when the response is no longer needed. */
export interface LateResponse {
  response: Promise<SocketResponse | undefined>
  cancel(): void
}

interface ExchangeOptions {
  timeoutMs: number
  patienceMs: number
  signal: AbortSignal | undefined
  runsHandler: boolean
}

/** Carries any number of requests at once. It keeps no process from exiting. */
export class Socket {
  /** The id of the node at the other end. */
  node = ''
  /** Whether it also takes the calls and queries of handlers. That of a node of 0.7 does not. */
  carriesCalls = false
  /** Is set if the socket was retired because nothing arrived on it while a request waited. */
  wasSilent = false
  readonly #ws: WebSocket
  readonly #waiting = new Map<number, (response?: SocketResponse) => void>()
  readonly #idleTimer = setTimeout(() => this.retire(), idleMs).unref()
  #unsent: Buffer[] = []
  #unsentBytes = 0
  #lastID = 0
  #messagesReceived = 0
  #usedAt = performance.now()
  #isRetired = false

  /** Returns an open socket to the node at `url`, or fails. */
  static dial(url: string, token: string): Promise<Socket> {
    return new Promise((resolve, reject) => {
      const socket = new Socket(url, token)
      socket.#ws.on('open', () => resolve(socket)).on('error', reject)
    })
  }

  private constructor(
    readonly url: string,
    token: string,
  ) {
    this.#ws = new WebSocket(`${url.replace(/^http/, 'ws')}/v1/socket`, subprotocol, {
      headers: { authorization: `Bearer ${token}` },
      perMessageDeflate: false,
      handshakeTimeout: dialTimeoutMs,
      finishRequest: request => request.on('socket', connection => connection.unref()).end(),
    })
    this.#ws.on('upgrade', ({ headers }) => {
      this.node = String(headers['baton-node'])
      this.carriesCalls = headers['baton-carries'] === 'calls'
    })
    this.#ws.on('message', (message: Buffer) => this.#receive(message))
    this.#ws.on('error', () => this.#close()).on('close', () => this.#close())
  }

  /** Whether the socket takes requests. The time is checked too, because no timer runs in a suspended process. */
  get isUsable(): boolean {
    return !this.#isRetired && this.#ws.readyState === WebSocket.OPEN && performance.now() - this.#usedAt < idleMs
  }

  /** Takes no more requests, and closes the socket when none is waiting. */
  retire(): void {
    this.#isRetired = true
    if (this.#waiting.size === 0) this.#close()
  }

  /**
   * Sends a request whose head is ASCII, and gives the node `timeoutMs` for it. Returns nothing if the socket breaks,
   * `patienceMs` pass, or the signal aborts. A request that `runsHandler` stays open after `patienceMs`, because the handler may
   * merely be slow.
   */
  exchange(
    head: string,
    body: Uint8Array,
    { timeoutMs, patienceMs, signal, runsHandler }: ExchangeOptions,
  ): Promise<SocketResponse | LateResponse | undefined> {
    const id = (this.#lastID + 1) >>> 0
    this.#lastID = id
    this.#enqueue(encodeRecord(id, timeoutMs, head, body))
    return new Promise(resolve => {
      let deliver: (response?: SocketResponse) => void = resolve
      const messagesReceived = this.#messagesReceived
      const cancel = () => {
        if (runsHandler && this.#waiting.has(id)) this.#enqueue(encodeRecord(id, 0, '', new Uint8Array()))
        settle()
      }
      const timer = setTimeout(() => {
        const isSilent = this.#messagesReceived === messagesReceived
        this.wasSilent ||= isSilent
        if (!runsHandler) return isSilent ? this.#close() : settle()
        if (isSilent) this.retire()
        resolve({ cancel, response: new Promise(resolveLate => (deliver = resolveLate)) })
      }, patienceMs)
      const settle = (response?: SocketResponse) => {
        clearTimeout(timer)
        signal?.removeEventListener('abort', cancel)
        this.#waiting.delete(id)
        deliver(response)
        if (this.#isRetired) this.retire()
      }
      signal?.addEventListener('abort', cancel)
      this.#waiting.set(id, settle)
    })
  }

  /** The requests of one turn of the event loop share a message. */
  #enqueue(record: Buffer): void {
    if (this.#unsentBytes + record.length + trailer.length > messageBytesMax) this.#flush()
    if (this.#unsent.length === 0) setImmediate(() => this.#flush())
    this.#unsent.push(record)
    this.#unsentBytes += record.length
  }

  #flush(): void {
    if (this.#unsent.length === 0) return
    this.#ws.send(Buffer.concat([...this.#unsent, trailer]))
    this.#unsent = []
    this.#unsentBytes = 0
    this.#usedAt = performance.now()
    this.#idleTimer.refresh()
  }

  #receive(message: Buffer): void {
    const responses = decodeMessage(message)
    if (!responses) return this.#close()
    this.#messagesReceived++
    for (const response of responses) this.#waiting.get(response.id)?.(response)
  }

  #close(): void {
    this.#isRetired = true
    this.#unsent = []
    clearTimeout(this.#idleTimer)
    this.#ws.terminate()
    for (const settle of this.#waiting.values()) settle()
  }
}

function encodeRecord(id: number, timeoutMs: number, head: string, body: Uint8Array): Buffer {
  const record = Buffer.allocUnsafe(headerBytes + head.length + body.length)
  record.writeUInt32BE(id, 0)
  record.writeUInt16BE(timeoutMs, 4)
  record.writeUInt16BE(head.length, 6)
  record.writeUInt32BE(body.length, 8)
  record.write(head, headerBytes, 'latin1')
  record.set(body, headerBytes + head.length)
  return record
}

/** Returns the responses in a message, or nothing if any part of the message is damaged. */
function decodeMessage(message: Buffer): (SocketResponse & { id: number })[] | undefined {
  const end = message.length - trailer.length
  if (end <= 0 || trailer.compare(message, end) !== 0) return undefined
  const responses = []
  let at = 0
  while (at + headerBytes <= end) {
    const bodyAt = at + headerBytes + message.readUInt16BE(at + 6)
    const next = bodyAt + message.readUInt32BE(at + 8)
    responses.push({
      id: message.readUInt32BE(at),
      status: message.readUInt16BE(at + 4),
      head: message.toString('latin1', at + headerBytes, bodyAt),
      body: message.subarray(bodyAt, next),
    })
    at = next
  }
  return at === end ? responses : undefined
}
