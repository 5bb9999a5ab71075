import { setImmediate as nextTurn } from 'node:timers/promises'
import { BatonError } from '../client.js'
import type { SessionType } from '../define.js'
import { toFailure } from '../errors.js'
import { withMember } from '../json.js'
import { LocalApp, type Types } from './app.js'
import { VirtualClock } from './clock.js'
import { Engine } from './engine.js'
import type { EngineEvent, ErrorBody, Report } from './protocol.js'
import { Records } from './records.js'

/** A command for the test engine, without the request `id` that `Driver.request` adds. */
export type Command = { op: string } & Record<string, unknown>

let lastCluster = 0

/** Frees a cluster in the test engine when its Driver has been garbage collected. */
const unreachable = new FinalizationRegistry<{ engine: Engine; cluster: number }>(({ engine, cluster }) =>
  engine.stop(cluster),
)

/**
 * Drives one cluster in the test engine. The driver sends an order (a batch of the test's commands and the app's
 * messages), applies the engine's report, and repeats until neither side has more to send. The cluster starts with the
 * first request.
 */
export class Driver {
  readonly records = new Records()
  readonly clock = new VirtualClock()
  /** Transforms each protocol message (JSON text) that an app sends to the node. The SDK's own tests override it to inject faults. */
  filter = (message: string): string => message
  /** The app that was started last. Apps that it replaced may still be finishing their work. */
  app: LocalApp

  readonly #cluster = ++lastCluster
  #engine: Engine | undefined
  readonly #apps: LocalApp[] = []
  /** The commands that wait to be sent to the test engine, each as JSON text. */
  readonly #commands: string[] = []
  readonly #requests = new Map<number, { resolve(reply: unknown): void; reject(error: unknown): void }>()
  #lastRequest = 0
  /** Errors of background work, which has no caller. The next request to finish rejects with the first of them. */
  readonly #failures: unknown[] = []
  /** What handlers have thrown since the oldest pending request began. */
  readonly #exceptions: unknown[] = []
  #isRunning = false
  #end: Error | undefined

  constructor(
    types: Types,
    private readonly dropsMessages: boolean,
  ) {
    this.app = this.#startApp(types)
  }

  /** Returns the session type that the current app defines for the session id `id` (`TYPE:NAME`). Throws a TypeError if there is none. */
  typeOf(id: string): SessionType {
    const type = Object.entries(this.app.types).find(([name]) => id.startsWith(`${name}:`))?.[1]
    if (!type)
      throw new TypeError(`no session type for the id "${id}": an id is TYPE:NAME, with a type that the test has given`)
    return type
  }

  /**
   * Queues a command for the test engine. If given, the JSON `text` is added to the command as the field `name`. If the
   * command fails, the next request rejects.
   */
  enqueue(command: Command, name = '', text?: string): void {
    this.#commands.push(withMember(command, name, text))
  }

  /**
   * Sends a command to the test engine, and resolves to its reply once all work that the command caused is done.
   * `input` is the command's payload as JSON text, such as the argument of a call.
   */
  request(command: Command, input?: string): Promise<any> {
    if (this.#end) return Promise.reject(this.#end)
    return new Promise((resolve, reject) => {
      const id = ++this.#lastRequest
      this.#requests.set(id, { resolve, reject })
      this.enqueue({ ...command, id }, 'input', input)
      void this.#run()
    })
  }

  async readItems(session: string, name: string): Promise<NonNullable<Report['items']>> {
    return (await this.#exchange({ items: { session, name } })).items ?? []
  }

  /** Starts a new app. The previous app shuts down gracefully, or ends at once if `hasCrashed` is true. */
  replaceApp(types: Types, hasCrashed: boolean): Promise<void> {
    const former = this.app
    if (hasCrashed) for (const app of this.#apps) app.end()
    this.app = this.#startApp(types)
    former.leave()
    return this.request({ op: 'settle' })
  }

  /** Ends the apps, and frees the cluster. Pending requests reject. */
  stop(): void {
    this.#abort(new Error('the cluster of the test was stopped'))
    for (const app of this.#apps) app.end()
    this.#engine?.stop(this.#cluster)
  }

  #startApp(types: Types): LocalApp {
    const number = this.#apps.length + 1
    const send = (message: string) => this.enqueue({ op: 'send', app: number }, 'message', message)
    const app = new LocalApp(types, {
      clock: this.clock,
      send: message => {
        send(this.filter(message))
        void this.#run()
      },
      disconnect: () => this.enqueue({ op: 'disconnect', app: number }),
      onException: thrown => this.#exceptions.push(thrown),
      onFailure: thrown => this.#failures.push(thrown),
    })
    this.#apps.push(app)
    this.enqueue({ op: 'connect', app: number })
    send(app.hello)
    return app
  }

  /**
   * Sends the queued commands to the test engine and handles its events, until neither side has more. Never rejects.
   */
  async #run(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      for (let more = false; !this.#end;) {
        do await nextTurn()
        while (this.clock.runDueTimer())
        if (!more && this.#commands.length === 0) break
        const report = await this.#exchange({ wake_us: this.clock.nextUs }, `[${this.#commands.splice(0)}]`)
        more = report.more ?? false
        this.clock.nowUs = report.now_us
        for (const event of report.events ?? []) this.#handle(event)
      }
    } catch (error) {
      this.#abort(error as Error)
    }
    this.#isRunning = false
  }

  async #exchange(fields: object, commands?: string): Promise<Report> {
    if (this.#end) throw this.#end
    const cluster = this.#cluster
    if (!this.#engine) {
      this.#engine = Engine.shared()
      unreachable.register(this, { engine: this.#engine, cluster })
    }
    const order = { ...fields, cluster, drops_messages: this.dropsMessages, wall_ms: Math.floor(Date.now()) }
    return this.#engine.exchange(cluster, withMember(order, 'commands', commands))
  }

  #handle(event: EngineEvent): void {
    switch (event.type) {
      case 'app':
        for (const message of event.messages) this.#apps[event.app - 1]!.receive(message)
        break
      case 'failure':
        this.#failures.push(this.#toError(event.error))
        break
      case 'done':
        this.#finish(event.id, event.value, event.error)
        break
      case 'stream_message':
        this.records.stream(event.stream).receive(event.value, event.format)
        break
      case 'stream_closed':
        this.records.stream(event.stream).close(event.error && this.#toError(event.error))
        break
      case 'followed_reply':
        this.records.followed(event.followed).receive(event.value, event.error && this.#toError(event.error))
        break
      case 'followed_ended':
        this.records.followed(event.followed).hasEnded = true
        break
      default:
        this.records.apply(event)
    }
  }

  #finish(id: number, reply: unknown, error: ErrorBody | undefined): void {
    const request = this.#requests.get(id)
    this.#requests.delete(id)
    if (this.#failures.length > 0) request?.reject(this.#failures.splice(0)[0])
    else if (error) request?.reject(this.#toError(error))
    else request?.resolve(reply)
    if (this.#requests.size === 0) this.#exceptions.length = 0
  }

  /**
   * Converts an error from the node to a BatonError whose `cause` is the matching exception of a handler, if there is
   * one.
   */
  #toError({ code, message, app_code: appCode }: ErrorBody): BatonError {
    const failures = this.#exceptions.map(thrown => ({ thrown, ...toFailure(thrown) }))
    const withText = failures.findLast(failure => message.endsWith(failure.message))
    // Also look for the handler's exception by error code. Matching by text is not enough, because the node leaves the
    // exception's text out of errors for browser tabs and for refused requests.
    const withCode = failures.findLast(({ thrown }) => toFailure(thrown, code === 'bad_payload').code === code)
    const cause = (withText ?? withCode)?.thrown
    return new BatonError(code, message, { appCode, cause })
  }

  #abort(error: Error): void {
    this.#end ??= error
    for (const request of this.#requests.values()) request.reject(this.#end)
    this.#requests.clear()
  }
}
