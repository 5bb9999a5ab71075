import type { Owners } from './owners.js'
import type { Socket } from './socket.js'

/** The pause after a failed dial or a silent socket. The node may be behind a proxy that has no WebSockets. */
const refusalPauseMs = 5000
/** So many responses in a row must name another leader. With several cells, the leader of one relays for the others. */
const relaysBeforeSearch = 8
/** A balancer chooses the node, so it may take several dials to reach the leader. */
const dialsPerSearch = 8
const searchPauseMs = 30_000

/**
 * Keeps one of a back end's sockets, at the leader if it is told of that. It dials in the background, so that no request waits.
 */
export class Dialer {
  #socket: Socket | undefined
  #isDialing = false
  #nextDialAt = 0
  #relays = 0
  #nextSearchAt = 0

  constructor(
    private readonly owners: Owners,
    private readonly token: string,
  ) {}

  /** The socket, if there is one that takes requests. */
  get socket(): Socket | undefined {
    return this.#socket?.isUsable ? this.#socket : undefined
  }

  /** Notes that the node at `url` has served a request over HTTP, and dials it if there is no socket. */
  noteReachable(url: string): void {
    if (!this.socket && this.owners.mayRouteTo(url)) void this.#dial(url)
  }

  /** Notes that a request has got no response on the socket. */
  noteFailure(socket: Socket): void {
    if (socket.wasSilent) this.#nextDialAt = performance.now() + refusalPauseMs
  }

  /** Notes the leader that a response on the socket has named, if it has named one. */
  noteLeader(socket: Socket, leader: string | null): void {
    this.#relays = leader && leader !== socket.node ? this.#relays + 1 : 0
    if (!leader || this.#relays < relaysBeforeSearch || performance.now() < this.#nextSearchAt) return
    const url = this.owners.locate(leader)
    if (url) void this.#dial(url, leader)
  }

  async #dial(url: string, leader?: string): Promise<void> {
    if (this.#isDialing || performance.now() < this.#nextDialAt || fetchUsesProxy()) return
    this.#isDialing = true
    try {
      const { Socket } = await import('./socket.js')
      for (let dials = 0; dials < dialsPerSearch; dials++) {
        const socket = await Socket.dial(url, this.token)
        this.#socket?.retire()
        this.#socket = socket
        this.#relays = 0
        if (!leader || socket.node === leader) return
      }
      this.#nextSearchAt = performance.now() + searchPauseMs
    } catch {
      this.#nextDialAt = performance.now() + refusalPauseMs
    } finally {
      this.#isDialing = false
    }
  }
}

/**
 * Reports whether `fetch` has been told to use a proxy, by NODE_USE_ENV_PROXY or by undici's setGlobalDispatcher. A socket
 * would bypass the proxy.
 */
function fetchUsesProxy(): boolean {
  return [1, 2].some(version => {
    const dispatcher = Reflect.get(globalThis, Symbol.for(`undici.globalDispatcher.${version}`))
    return /Proxy/.test(dispatcher?.constructor?.name ?? '')
  })
}
