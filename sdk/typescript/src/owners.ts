import type { Answer, Router } from './client/http.js'

/** The owners of so many sessions are kept. Beyond that all are forgotten, which costs each session one relay. */
const sessionsMax = 32_768
/** So many requests are relayed before the first probes, so a short script sends none. */
const relaysBeforeProbes = 10
const probeIntervalMs = 10_000
const probeTimeoutMs = 2000

/**
 * Sends a back end's requests to their session's owner, which saves a relay between the nodes.
 *
 * A response names the owner and the responding node by their ids. So requests only go to the configured URLs, and only
 * to those that have responded. The other URLs get probes beside the requests, so no request waits to find out that a
 * URL is unreachable. A stale entry costs one relay.
 */
export class Owners implements Router {
  readonly #urls: string[]
  readonly #ownerBySession = new Map<string, string>()
  readonly #nodeByURL = new Map<string, string>()
  #relays = 0
  #probedAt = -Infinity

  constructor(urls: readonly string[]) {
    // Anybody on the path can answer for an http URL, and must not draw the token away from https.
    const secure = urls.filter(url => url.startsWith('https:'))
    this.#urls = secure.length > 0 ? secure : [...urls]
  }

  choose(path: string): string | undefined {
    return this.#findURL(this.#ownerBySession.get(sessionOf(path)))
  }

  learn(path: string, { node: url, headers }: Answer): void {
    const owner = headers.get('baton-owner')
    if (!owner || this.#urls.length < 2) return
    this.#noteNode(url, headers)
    if (this.#ownerBySession.size >= sessionsMax) this.#ownerBySession.clear()
    this.#ownerBySession.set(sessionOf(path), owner)
    if (!this.#findURL(owner) && ++this.#relays >= relaysBeforeProbes) this.#probeAll()
  }

  /** Also forgets the node's sessions, because a node that is cut off from its cluster still answers probes. */
  forget(url: string): void {
    const node = this.#nodeByURL.get(url)
    if (!this.#nodeByURL.delete(url)) return
    for (const [session, owner] of this.#ownerBySession) if (owner === node) this.#ownerBySession.delete(session)
  }

  #findURL(node: string | undefined): string | undefined {
    return node && this.#urls.find(url => this.#nodeByURL.get(url) === node)
  }

  #noteNode(url: string, headers: Headers): void {
    const node = headers.get('baton-node')
    if (node) this.#nodeByURL.set(url, node)
  }

  /** Asks each URL for its node, without the token. */
  #probeAll(): void {
    if (performance.now() - this.#probedAt < probeIntervalMs) return
    this.#probedAt = performance.now()
    for (const url of this.#urls) {
      const signal = AbortSignal.timeout(probeTimeoutMs)
      fetch(`${url}/v1/sessions`, { method: 'OPTIONS', redirect: 'manual', signal })
        .then(response => {
          this.#noteNode(url, response.headers)
          return response.body?.cancel()
        })
        .catch(() => this.forget(url))
    }
  }
}

/** Returns the escaped id in a path such as /v1/sessions/ID/calls/add, or '' if there is none. */
function sessionOf(path: string): string {
  return /^\/v1\/sessions\/([^/?]+)/.exec(path)?.[1] ?? ''
}
