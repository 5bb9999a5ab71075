import type { Arguments, Calls, Queries, Reply } from '../client.js'
import type { Signals, StreamArguments, Streams } from '../client/types.js'
import type { Caller } from '../context.js'
import type { SessionType } from '../define.js'
import { encode } from '../json.js'
import type { Claims, Permission } from '../login.js'
import type { Command, Driver } from './driver.js'
import { TestFollowed } from './followed.js'
import type { TabRecord, TestSignal } from './records.js'
import { TestStream } from './stream.js'

/**
 * A simulated browser tab that is attached to a session. Its `id`, `identity` and `tab` are what handlers see as the
 * caller.
 */
export class TestTab<T extends SessionType> implements Caller {
  readonly id: string
  readonly identity: string
  readonly tab: string
  /** The pushes that this tab has received. A test may empty the list. */
  readonly pushes: { topic: string; value: any }[]
  /** The signals that this tab has received. A test may empty the list. */
  readonly signals: TestSignal[]
  readonly #driver: Driver
  readonly #session: string
  readonly #record: TabRecord

  constructor(driver: Driver, session: string, record: TabRecord) {
    this.id = record.caller.id
    this.identity = record.caller.identity
    this.tab = record.caller.tab
    this.pushes = record.pushes
    this.signals = record.signals
    this.#driver = driver
    this.#session = session
    this.#record = record
  }

  /** The tab's current permission. It can change when the user is expelled and `authorize` runs again. */
  get permission(): Permission {
    return this.#record.permission
  }

  /** False once the tab has left or was dropped, or was expelled and then refused by `authorize`, or the session has ended. */
  get attached(): boolean {
    return this.#record.isAttached
  }

  /** Runs a call or a query. It fails with `permission_denied` for an internal handler, and if the tab may only listen. */
  call<Name extends keyof Calls<T> & string>(
    name: Name,
    ...[input]: Arguments<Calls<T>[Name], never>
  ): Promise<Reply<Calls<T>[Name]>> {
    return this.#request('call', name, input)
  }

  query<Name extends keyof Queries<T> & string>(
    name: Name,
    ...[input]: Arguments<Queries<T>[Name], never>
  ): Promise<Reply<Queries<T>[Name]>> {
    return this.#request('query', name, input)
  }

  /** Follows a query, and resolves when its first reply or error has arrived. */
  async follow<Name extends keyof Queries<T> & string>(
    name: Name,
    ...[input]: Arguments<Queries<T>[Name], never>
  ): Promise<TestFollowed<Reply<Queries<T>[Name]>>> {
    const record = this.#driver.records.addFollowed()
    const command = { op: 'follow', session: this.#session, tab: this.#record.number, followed: record.number, name }
    await this.#driver.request(command, encode(input, 'the input'))
    return new TestFollowed(this.#driver, record)
  }

  /**
   * Sends a signal to its handler, or to the other tabs if the session type relays it. Otherwise fails with
   * `unknown_method`.
   */
  sendSignal<Name extends keyof Signals<T> & string>(
    name: Name,
    ...[value]: undefined extends Signals<T>[Name] ? [Signals<T>[Name]?] : [Signals<T>[Name]]
  ): Promise<void> {
    return this.#request('signal', name, value)
  }

  /** Opens a stream. It rejects with the error of the hook `open`. */
  async stream<Name extends keyof Streams<T> & string>(
    name: Name,
    ...[argument]: StreamArguments<Streams<T>[Name], never>
  ): Promise<TestStream<Streams<T>[Name]['input'], Streams<T>[Name]['output']>> {
    const input = encode(argument, 'the argument')
    const record = this.#driver.records.addStream()
    const command = { op: 'open_stream', session: this.#session, tab: this.#record.number, stream: record.number, name }
    return new TestStream(this.#driver, record, await this.#driver.request(command, input))
  }

  /**
   * Disconnects the tab without notifying the session, as if its device went offline. Its streams close as `lost` after
   * a minute.
   */
  drop(): Promise<void> {
    return this.#request('drop')
  }

  /**
   * Closes the tab. `onLeave` runs if this was the member's last tab. If it was the session's last tab, `saveMemory`
   * runs first.
   */
  leave(): Promise<void> {
    return this.#request('leave')
  }

  async #request(op: string, name?: string, input?: unknown): Promise<any> {
    const command = { op, session: this.#session, tab: this.#record.number, name }
    return this.#driver.request(command, encode(input, 'the input'))
  }
}

/** Attaches a tab that has a ticket. */
export function join<T extends SessionType>(
  driver: Driver,
  session: string,
  identity: string,
  permission: Permission,
): Promise<TestTab<T>> {
  return attach(driver, session, { op: 'join', identity, permission })
}

/** Attaches a tab of a user who has no ticket. */
export function login<T extends SessionType>(
  driver: Driver,
  session: string,
  user: string,
  options: { open?: boolean; claims?: Claims } = {},
): Promise<TestTab<T>> {
  return attach(driver, session, { op: 'login', identity: user, open: options.open, claims: options.claims })
}

async function attach<T extends SessionType>(driver: Driver, session: string, command: Command): Promise<TestTab<T>> {
  const record = driver.records.addTab()
  await driver.request({ ...command, session, tab: record.number })
  return new TestTab(driver, session, record)
}
