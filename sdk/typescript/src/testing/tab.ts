import { type Arguments, BatonError, type Calls, type Queries, type Reply } from '../client.js'
import type { Signals } from '../client/types.js'
import type { Caller } from '../context.js'
import type { SessionType } from '../define.js'
import { decode, encode } from '../json.js'
import type { Permission } from '../login.js'
import { type Attached, callerOf } from './audience.js'
import type { Background } from './background.js'
import type { HostedSession } from './hosted.js'

/** `from` is present if a member has sent the signal, and the node has relayed it. */
export interface TestSignal {
  name: string
  value: any
  from?: Caller
}

/** One tab of a page in a session. It is the `Caller` that handlers see. */
export class TestTab<T extends SessionType> implements Caller {
  readonly id: string
  readonly identity: string
  readonly tab: string
  /** The pushes that this tab has received. A test may empty the list. */
  readonly pushes: { topic: string; value: any }[]
  /** The signals that this tab has received. A test may empty the list. */
  readonly signals: TestSignal[]
  readonly #client: Attached
  readonly #session: HostedSession
  readonly #background: Background

  constructor(client: Attached, session: HostedSession, background: Background) {
    ;({ id: this.id, identity: this.identity, tab: this.tab, pushes: this.pushes, signals: this.signals } = client)
    this.#client = client
    this.#session = session
    this.#background = background
  }

  /** An expulsion may change it. */
  get permission(): Permission {
    return this.#client.permission
  }

  /** False once the tab has left, or was expelled and then refused by `authorize`, or the session has ended. */
  get attached(): boolean {
    return this.#session.audience.has(this.#client)
  }

  /** Runs a call or a query. It fails with `permission_denied` for an internal handler, and if the tab may only listen. */
  call<Name extends keyof Calls<T> & string>(
    name: Name,
    ...[input]: Arguments<Calls<T>[Name], never>
  ): Promise<Reply<Calls<T>[Name]>> {
    return this.#run('call', name, input)
  }

  query<Name extends keyof Queries<T> & string>(
    name: Name,
    ...[input]: Arguments<Queries<T>[Name], never>
  ): Promise<Reply<Queries<T>[Name]>> {
    return this.#run('query', name, input)
  }

  /** Passes a signal to its handler, or relays it to the other tabs. */
  sendSignal<Name extends keyof Signals<T> & string>(
    name: Name,
    ...[value]: undefined extends Signals<T>[Name] ? [Signals<T>[Name]?] : [Signals<T>[Name]]
  ): Promise<void> {
    return this.#background.step(() => {
      this.#check(true)
      const {
          stored: { type },
          audience,
          room,
        } = this.#session,
        text = encode(value, 'the signal')
      const signal = () => ({ name, value: decode(text) ?? null, from: callerOf(this) })
      if (type.signalHandlers.has(name)) return room?.update({ signals: [signal()] })
      if (!('relayed' in (type.signals.get(name) ?? {})))
        throw new TypeError(`the signal "${name}" is not relayed, and has no handler in onSignal`)
      for (const other of audience.all) if (other !== this.#client) other.signals.push(signal())
    })
  }

  /** Closes the tab. `onLeave` runs if it was its member's last, and `saveMemory` before that if it was the session's last. */
  leave(): Promise<void> {
    return this.#background.step(() => this.#session.detach(this.#client))
  }

  #run(method: 'call' | 'query', name: string, input: unknown): Promise<any> {
    return this.#background.step(() => {
      const { stored } = this.#session,
        { kind, internal } = findHandler(stored.type, method, name)
      this.#check(method === 'call')
      if (internal) throw new BatonError('permission_denied', `"${name}" is internal`)
      return stored.run({ kind, name, input, identity: this.identity, member: this.id, tab: this.tab })
    })
  }

  #check(needsCall: boolean): void {
    this.#session.stored.checkOpen()
    if (!this.attached) throw new BatonError('permission_denied', 'the tab has left, or was expelled')
    if (needsCall && this.permission === 'listen') throw new BatonError('permission_denied', 'the tab may only listen')
  }
}

/** Describes the handler that a client's `call` or `query` reaches, or throws the error that the client gets. */
export function findHandler(
  type: SessionType,
  method: 'call' | 'query',
  name: string,
): { kind: 'call' | 'query'; internal: boolean } {
  const call = type.calls.get(name),
    handler = call ?? type.queries.get(name)
  if (!handler) throw new BatonError('unknown_method', `no handler "${name}"`)
  if (call && method === 'query') throw new BatonError('not_read_only', `"${name}" is no query`)
  return { kind: call ? 'call' : 'query', internal: handler.internal ?? false }
}
