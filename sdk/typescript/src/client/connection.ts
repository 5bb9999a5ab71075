import { BatonError } from './errors.js'
import type { Frame } from './frames.js'
import { hangUp, Socket } from './socket.js'
import { after, jittered, now, Pause, roundDelayMs } from './time.js'

/** How long the client waits for a node before it also dials the next one. */
const headStartMs = 250
const responseMsMin = 1000,
  firstDialMs = 2500
/**
 * The client switches to another node if its node seems cut off from the cluster. These are the bounds of the pause
 * between two such switches, which doubles while they recur.
 */
const patienceMsMin = 1000,
  patienceMsMax = 30_000
/**
 * The longest time before the client requests the list of nodes again. A list with only one node is refreshed sooner,
 * because the client then has no node to fail over to.
 */
const listAgeMs = 60_000,
  loneListAgeMs = 10_000
/**
 * Each of the last three WebSockets that were given up as silent doubles the wait for the answer to a ping, for this
 * long. So a line that is slower than the client assumes does not make it reconnect for ever.
 */
const slownessMs = 60_000

export interface ConnectionUser {
  /** Called each time that the client has dialed all nodes, and none has accepted a connection. */
  unreachable(error: BatonError): void
}

/**
 * Keeps one WebSocket open, to any node, as long as the client is using any session. That node forwards each session's
 * frames to the node that owns the session.
 */
export class Connection {
  readonly #users = new Set<ConnectionUser>()
  readonly #pause = new Pause()
  readonly #given: string[]
  #learned: string[] = []
  /** The addresses that lead to one node each, rather than to a proxy. */
  #direct: string[] = []
  /** The URL of a node that has just failed or seemed unhealthy, if any. It is dialed after all others. */
  #last: string | undefined
  #socket: Socket | undefined
  /** The address under which the list of nodes has the node of `#socket`. */
  #alias: string | undefined
  #isLeaving = false
  #silentLossTimes: number[] = []
  #dialing: Promise<void> | undefined
  #stopRace = (): void => {}
  #cancelHello: (() => void) | undefined
  #responseMs: number | undefined
  #patienceMs = patienceMsMin
  #doubtedAt = -Infinity

  constructor(
    nodes: readonly string[],
    private readonly onConnect: (url: string) => void,
  ) {
    this.#given = shuffle(nodes)
  }

  get nodeCount(): number {
    return this.#given.length + this.#learned.length
  }

  add(user: ConnectionUser): void {
    this.#users.add(user)
    globalThis.addEventListener?.('online', this.#onOnline)
  }

  remove(user: ConnectionUser): void {
    if (!this.#users.delete(user) || this.#users.size > 0) return
    globalThis.removeEventListener?.('online', this.#onOnline)
    this.#socket?.close()
    this.#stopRace()
    this.#pause.wake()
  }

  /** Resolves to an open socket, without a time limit, or to undefined once no session needs the connection. */
  async socket(): Promise<Socket | undefined> {
    while (this.#users.size > 0 && (this.#dialing || !this.#socket)) await this.#startDial()
    return this.#socket
  }

  /**
   * Switches to another node, for example because the socket's node is shutting down. The old socket keeps working
   * until the new one is open.
   */
  leave(socket: Socket): void {
    if (socket !== this.#socket) return
    this.#isLeaving = true
    this.#demote(socket.url)
    void this.#startDial()
  }

  /**
   * Switches to another node, because the socket's node may be cut off from the cluster. These switches are throttled,
   * so that one unavailable session cannot make all others reconnect again and again.
   */
  doubt(socket: Socket): void {
    const since = now() - this.#doubtedAt
    if (socket !== this.#socket || this.#dialing || since < this.#patienceMs) return
    this.#patienceMs = since > 2 * patienceMsMax ? patienceMsMin : Math.min(2 * this.#patienceMs, patienceMsMax)
    this.#doubtedAt = now()
    this.#last = socket.url
    this.leave(socket)
  }

  get #needsSocket(): boolean {
    return this.#users.size > 0 && (!this.#socket || this.#socket.isSilent || this.#isLeaving)
  }

  /** Dials a second WebSocket beside a silent one, and stops that if the silent one answers first. */
  #onSilenceChanged(socket: Socket): void {
    if (socket.isSilent) {
      this.#demote(socket.url)
      void this.#startDial()
    } else if (!this.#needsSocket) {
      this.#stopRace()
      this.#pause.wake()
    }
  }

  // Reconnects when the browser comes online. The device may have changed networks, which leaves the old WebSocket
  // dead.
  readonly #onOnline = () => {
    this.#socket?.close()
    this.#stopRace()
    this.#pause.wake()
  }

  #demote(url: string): void {
    if (this.#direct.includes(url)) this.#last = url
    for (const list of [this.#given, this.#learned])
      if (list.includes(url)) list.push(...list.splice(list.indexOf(url), 1))
  }

  #startDial(): Promise<void> {
    return (this.#dialing ??= this.#dial().finally(() => {
      this.#dialing = undefined
    }))
  }

  /**
   * Dials until a WebSocket opens. The configured addresses come before those learned from nodes, because the nodes may
   * be reachable only through a configured proxy.
   */
  async #dial(): Promise<void> {
    for (let round = 0; this.#needsSocket; round++) {
      const learned = this.#learned.filter(url => !this.#socket || url === this.#socket.url || url !== this.#alias)
      const urls = [...this.#given, ...learned].sort((a, b) => Number(a === this.#last) - Number(b === this.#last))
      const timeoutMs = (this.#responseMs ?? firstDialMs) * 2 ** (round % 3)
      if ((await this.#race([...urls], timeoutMs)) || !this.#needsSocket) return
      const error = new BatonError(
        'unavailable',
        `cannot reach ${urls[0]}: is it down, is its certificate wrong, or is this page missing in web-origins?`,
        { retryable: true },
      )
      if (round === 0 && !this.#socket && 'document' in globalThis)
        console.warn(`baton: ${error.message} If that is no node, pass the URL of one: connect({ nodes })`)
      if (!this.#socket) for (const user of [...this.#users]) user.unreachable(error)
      await this.#pause.wait(roundDelayMs(round))
    }
  }

  /**
   * Dials the nodes with staggered starts, and keeps the first WebSocket that opens. Reports whether any has opened.
   */
  #race(urls: string[], timeoutMs: number): Promise<boolean> {
    return new Promise(resolve => {
      const attempts = new Map<WebSocket, () => void>()
      let stopHeadStart = () => {}
      const abandon = (ws: WebSocket) => {
        attempts.get(ws)!()
        attempts.delete(ws)
        hangUp(ws)
      }
      const finish = (won = false) => {
        stopHeadStart()
        for (const ws of [...attempts.keys()]) abandon(ws)
        resolve(won)
      }
      const next = () => {
        stopHeadStart()
        const url = urls.shift(),
          began = now()
        if (url === undefined) return attempts.size === 0 ? finish() : undefined
        let ws: WebSocket
        try {
          ws = new WebSocket(`${url.replace(/^http/, 'ws')}/baton`, 'baton.mux.1')
        } catch {
          // Skip a URL that the browser refuses outright, such as a ws: URL on an https page.
          return next()
        }
        const fail = () => {
          abandon(ws)
          next()
        }
        attempts.set(ws, after(timeoutMs, fail))
        stopHeadStart = after(headStartMs, next)
        ws.onclose = ws.onerror = fail
        ws.onopen = () => {
          const tookMs = now() - began
          const win = () => {
            attempts.delete(ws)
            finish(true)
            this.#adopt(url, ws, tookMs)
          }
          attempts.get(ws)!()
          // A slow dial shows a slow line, on which the silent WebSocket may be only late. It gets as long again.
          if (this.#socket?.isSilent && tookMs > headStartMs) attempts.set(ws, after(tookMs, win))
          else win()
        }
      }
      this.#stopRace = finish
      next()
    })
  }

  #adopt(url: string, ws: WebSocket, tookMs: number): void {
    const former = this.#socket
    this.#last = this.#alias = undefined
    this.#isLeaving = false
    this.#responseMs = Math.max(responseMsMin, 1.5 * tookMs)
    // A dial takes at least two round trips.
    const socket = (this.#socket = new Socket(url, ws, tookMs / 2, {
      cutOff: socket => this.doubt(socket),
      silenceChanged: socket => this.#onSilenceChanged(socket),
      slowness: () => 2 ** this.#silentLossTimes.filter(time => now() - time < slownessMs).length,
      closed: socket => {
        if (socket.isSilent) this.#silentLossTimes = [...this.#silentLossTimes.slice(-2), now()]
        if (socket !== this.#socket) return
        this.#socket = undefined
        this.#cancelHello?.()
        this.#demote(url)
      },
    }))
    this.#cancelHello?.()
    this.#sendHello(socket, true)
    this.onConnect(url)
    former?.close()
  }

  /** Asks for the list of nodes, and again from time to time: nodes come and go while the WebSocket stays open. */
  #sendHello(socket: Socket, isFirst = false): void {
    let ageMs = loneListAgeMs
    socket.open(
      {
        isWaiting: () => isFirst,
        frame: (_, frame) => {
          if (frame.kind !== 'hello') return
          if (frame.nodes.length > 1) ageMs = listAgeMs
          this.#learn(socket.url, frame)
        },
        // Schedule the next request for the list of nodes when the channel ends. The node ends it after both a response
        // and a refusal.
        lost: () => {
          if (socket === this.#socket) this.#cancelHello = after(jittered(ageMs), () => this.#sendHello(socket))
        },
      },
      'hello',
      { version: 1 },
    )
  }

  /**
   * Stores the addresses of the nodes from a Hello frame, unless `url` seems to belong to a proxy. The signs of a proxy
   * are a path, a port other than the node's, or TLS with a host name while the nodes have IP addresses. Dialing the
   * nodes behind a proxy could make the browser ask the user for access to a private network.
   */
  #learn(url: string, { self, nodes }: Frame<'hello'>): void {
    const { protocol, hostname, port, pathname } = new URL(url),
      isSecure = protocol === 'https:',
      ip = /^[\d.]+$|:/
    if (pathname !== '/' || Number(port || (isSecure ? 443 : 80)) !== self.port) return
    const urlOf = ({ host, port }: typeof self) => `${protocol}//${host.includes(':') ? `[${host}]` : host}:${port}`
    this.#alias = urlOf(self)
    const listed = nodes.filter(node => node.host && !(isSecure && ip.test(node.host) && !ip.test(hostname))).map(urlOf)
    // Keep the known addresses if only one node is listed, as after a restore: the other nodes may soon rejoin.
    this.#direct = nodes.length > 1 ? listed : [...new Set([...listed, ...this.#direct])]
    this.#learned = shuffle(this.#direct.filter(url => !this.#given.includes(url)))
  }
}

function shuffle(list: readonly string[]): string[] {
  const rest = [...list]
  return list.flatMap(() => rest.splice(Math.random() * rest.length, 1))
}
