import { basename } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { ClusterChoice } from './cluster-choice.js'
import { Connection } from './connection.js'
import type { SessionType } from './define.js'
import { encodeHello } from './hello.js'
import type { NodesMessage } from './protocol.js'
import { createRuntime, type Runtime, type RuntimeOptions } from './runtime.js'
import { catchStrayErrors } from './strays.js'

export interface ServeOptions extends RuntimeOptions {
  /**
   * The http or https URLs of some nodes, as a list or separated by commas. The default is the environment variable
   * BATON_NODES. The app learns the other nodes' URLs from these nodes. If the list has an https URL, the app ignores
   * any plain http URL that it learns.
   */
  nodes?: string | readonly string[]
  /**
   * An API token with the role `app`. If the option is omitted, the environment variable BATON_APP_TOKEN is used; an
   * explicit `undefined` is an error.
   */
  token?: string
  /** The app's name, which operators see. The default is the name of the working directory. */
  name?: string
  /** The app's version, which operators see. */
  version?: string
  /** How long an app that shuts down waits for its running handlers and tasks. The default is 90 seconds. */
  graceMs?: number
  /** By default, SIGTERM and SIGINT close the app and then end the process. If false, call `close` yourself. */
  handleSignals?: boolean
}

export interface App {
  /**
   * Shuts the app down: accepts no more work, lets running handlers and tasks finish within `graceMs`, and disconnects
   * from the nodes.
   */
  close(): Promise<void>
}

/**
 * Runs handlers for a cluster: `serve({ cart })` serves the sessions `cart:…`. It connects to every node, and
 * reconnects until it is closed. It resolves when the first node has accepted the app, and rejects only with
 * a TypeError for invalid arguments. Failed connections are logged.
 */
export async function serve(types: Record<string, SessionType>, options: ServeOptions = {}): Promise<App> {
  const nodes = options.nodes ?? process.env.BATON_NODES ?? ''
  const seeds = (typeof nodes === 'string' ? nodes.split(',') : nodes).map(normalizeURL).filter(Boolean)
  const token = ('token' in options ? options.token : process.env.BATON_APP_TOKEN)?.trim()
  if (seeds.length === 0)
    throw new TypeError('no nodes: set BATON_NODES, or run the app with `baton dev -- node app.js`')
  if (!token)
    throw new TypeError(
      `no token: set ${'token' in options ? 'token' : 'BATON_APP_TOKEN'} to a token from \`baton token create NAME --role app\``,
    )
  for (const url of seeds) {
    if (!isNodeURL(url))
      throw new TypeError(`invalid node URL "${url}": expected http://HOST:PORT or https://HOST:PORT`)
  }

  const runtime = createRuntime(types, options)
  const hello = encodeHello(runtime.types, options.name ?? basename(process.cwd()), options.version ?? '')
  const pool = new Pool(runtime, token, hello)
  const onSignal = () => {
    // A second Ctrl-C ends the process at once. A second SIGTERM does not: it may come from a parent such as npm.
    process.off('SIGINT', onSignal)
    runtime.log.info('baton: leaving')
    void close().then(() => process.exit())
  }
  const stopCatching = catchStrayErrors(runtime.log)
  const removeListeners = () => {
    process.off('SIGTERM', onSignal).off('SIGINT', onSignal)
    stopCatching()
  }
  const close = async () => {
    await pool.close(options.graceMs ?? 90_000)
    runtime.memories.freeAll()
    removeListeners()
  }
  if (options.handleSignals ?? true) process.on('SIGTERM', onSignal).on('SIGINT', onSignal)

  await pool.start(seeds)
  return { close }
}

function normalizeURL(url: string): string {
  return url.trim().replace(/\/+$/, '')
}

function isNodeURL(url: string): boolean {
  return /^https?:\/\/[^#?]+$/.test(url) && URL.canParse(url)
}

// The longest delays before a reconnect: while a node is down, and while it rejects the app.
const maxDelayMs = 250
const maxRefusedDelayMs = 2000

/** An address that the app keeps a connection to. */
interface Link {
  readonly url: string
  /** The name of the node that was last known to be at this URL. Undefined until a node has reported it. */
  node?: string
  connection?: Connection
  /** True if the node has accepted this connection, and the app uses it as its one connection to that node. */
  serving: boolean
  /** The id of the cluster that was last known at the address. */
  cluster?: string
}

const formerCluster =
  'its cluster was replaced by a restore or a recovery. Stop its nodes; or, to go back to it, stop the newer cluster and restart the app'

/** Keeps one connection to each node. Several addresses may lead to one node; only one of them is used. */
class Pool {
  readonly #links = new Map<string, Link>()
  readonly #clusters = new ClusterChoice()
  #seeds: readonly string[] = []
  #announced: readonly string[] = [] // the URLs in the latest `nodes` message
  #insecure = new Set<string>() // the announced http URLs that the app refuses to use
  #onAccepted = () => {}
  #closed: Promise<void> | undefined

  constructor(
    private readonly runtime: Runtime,
    private readonly token: string,
    private readonly hello: string,
  ) {}

  start(seeds: readonly string[]): Promise<void> {
    this.#seeds = seeds
    return new Promise((resolve, reject) => {
      this.#onAccepted = resolve
      // #maintain rejects only if the token is not a valid header value, which the first connection already shows.
      for (const url of seeds) this.#maintain(url).catch(reject)
    })
  }

  close(graceMs: number): Promise<void> {
    return (this.#closed ??= this.#leaveAll(graceMs))
  }

  async #leaveAll(graceMs: number): Promise<void> {
    const connections = [...this.#links.values()].flatMap(link => link.connection ?? [])
    const timer = setTimeout(() => {
      this.runtime.log.error(`baton: abandoning the runs and tasks that did not finish within ${graceMs} ms`)
      for (const connection of connections) connection.terminate('the grace period has passed')
    }, graceMs)
    for (const connection of connections) connection.leave()
    await Promise.all(connections.map(connection => connection.ended))
    clearTimeout(timer)
  }

  // Keeps a connection to `url` open for as long as the URL is configured, or is announced by a node.
  async #maintain(url: string, node?: string, cluster?: string): Promise<void> {
    if (this.#links.has(url)) return
    const link: Link = { url, node, cluster, serving: false }
    this.#links.set(url, link)
    let delayMs = 10
    let logged = '' // Each reason is logged once, not at each retry.
    while (!this.#closed && (this.#seeds.includes(url) || this.#announced.includes(url))) {
      let limitMs = maxDelayMs
      if (!this.#isServed(link)) {
        link.connection = new Connection(url, this.token, this.hello, this.runtime, message =>
          this.#handleNodes(link, message),
        )
        const { why, refused } = await link.connection.ended
        const lost = link.serving
        link.connection = undefined
        link.serving = false
        if (this.#closed) break
        if (lost) delayMs = 10
        if (refused) limitMs = maxRefusedDelayMs
        if (lost || (why !== logged && !this.#isServed(link))) {
          this.runtime.log.error(
            `baton: ${refused ? 'refused by' : lost ? 'disconnected from' : 'cannot connect to'} ${url}: ${why}; retrying`,
          )
          logged = why
        }
      }
      delayMs = Math.min(2 * delayMs, limitMs)
      await sleep(delayMs * (0.5 + Math.random() / 2))
    }
    this.#links.delete(url)
  }

  #handleNodes(link: Link, message: NodesMessage): void {
    link.node = message.self
    link.cluster = message.cluster
    this.#leaveReplacedClusters(message.cluster, BigInt(message.epoch ?? 0))
    if (this.#clusters.isReplaced(link.cluster)) return
    if (!link.serving && this.#isServed(link)) link.connection?.leave()
    else if (!link.serving) {
      link.serving = true
      this.runtime.log.info(
        `baton: connected to ${link.node} at ${link.url}, serving ${[...this.runtime.types.keys()].join(', ')}`,
      )
      this.#onAccepted()
    }
    const nodes = (message.nodes ?? [])
      .map(({ name, url }) => ({ name, url: normalizeURL(url ?? '') }))
      .filter(({ url }) => isNodeURL(url))
    const insecure = nodes.filter(({ url }) => this.#isDowngrade(url)),
      usable = nodes.filter(node => !insecure.includes(node))
    for (const { url, name } of insecure) {
      if (this.#insecure.has(url) || this.#isServed({ node: name, cluster: link.cluster })) continue
      this.runtime.log.error(
        `baton: not connecting to ${name} at ${url}, because the app was given an https URL. ` +
          `Start ${name} with --advertise-web-url https://…, or add an https URL of ${name} to BATON_NODES`,
      )
    }
    this.#insecure = new Set(insecure.map(({ url }) => url))
    this.#announced = usable.map(({ url }) => url)
    for (const { url, name } of usable) void this.#maintain(url, name, link.cluster)
  }

  #leaveReplacedClusters(cluster: string, epoch: bigint): void {
    const links = [...this.#links.values()]
    this.#clusters.meet(cluster, epoch, id => links.some(link => link.serving && link.cluster === id))
    for (const link of links.filter(link => this.#clusters.isReplaced(link.cluster))) {
      link.serving = false
      link.connection?.terminate(formerCluster, true)
    }
  }

  // Reports whether connecting to `url`, which a node has announced, would send the API token over plain http, although
  // the operator has configured https.
  #isDowngrade(url: string): boolean {
    return url.startsWith('http:') && !this.#seeds.includes(url) && this.#seeds.some(seed => seed.startsWith('https:'))
  }

  // Reports whether the app already serves this node. The cluster is compared too, because a restored cluster reuses
  // the names of the original's nodes.
  #isServed({ node, cluster }: Pick<Link, 'node' | 'cluster'>): boolean {
    return [...this.#links.values()].some(link => link.serving && link.node === node && link.cluster === cluster)
  }
}
