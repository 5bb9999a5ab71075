import { toState } from '../cache.js'
import type { Arguments, Calls, Queries, Reply } from '../client.js'
import type { Collection, ListPage, MapPage } from '../collections.js'
import type { Member } from '../context.js'
import type { SessionType } from '../define.js'
import { encode } from '../json.js'
import type { Claims, Permission } from '../login.js'
import { memberOf } from '../members.js'
import { Draft } from '../state.js'
import type { Driver } from './driver.js'
import type { SessionRecord, TestAlarm, TestMessage, TestPush, TestTask } from './records.js'
import { join, login, type TestTab } from './tab.js'

type ItemsOf<C> =
  C extends Collection<'list', infer T>
    ? ListPage<T>['items']
    : C extends Collection<'map', infer T>
      ? MapPage<T>['items']
      : never

/** What a test does to the app and its clock. It concerns all sessions of a cluster. */
export class TestApp {
  readonly #driver: Driver

  constructor(driver: Driver) {
    this.#driver = driver
  }

  /**
   * Lets `ms` of virtual time pass. Alarms, their retries and ticks run at their times, and sessions expire. `advance(0)` runs the
   * alarms that are due. It rejects if a session keeps the failure of an alarm. A task whose wait times out continues at that
   * time, with its steps and further waits. No other task begins, but a running one may time out.
   */
  async advance(ms: number): Promise<void> {
    if (!(ms >= 0 && ms <= 1e12)) throw new RangeError(`cannot advance by ${ms}: give 0 to 1e12 milliseconds`)
    await this.#driver.request({ op: 'advance', us: Math.round(ms * 1000) })
  }

  /**
   * Runs tasks and their `done` handlers until each task has ended, waits or is held. It tries a held task once more. Calls may run
   * meanwhile. Time stands still during an attempt, and passes as in `advance` until a retry, but not for a wait. It rejects if a
   * session keeps the failure of a `done` handler.
   */
  runTasks(): Promise<void> {
    return this.#driver.request({ op: 'run_tasks' })
  }

  /** Kills the app, and starts it again. Memory is built from the state, running tasks continue from their checkpoints, and members stay. */
  crash(): Promise<void> {
    return this.#driver.replaceApp(this.#driver.app.types, true)
  }

  /** Replaces the app as planned. `saveMemory` runs in the sessions that have members, and then their memory is built again. */
  deploy(): Promise<void> {
    return this.#driver.replaceApp(this.#driver.app.types, false)
  }

  /** Frees the cluster at once, and cancels its tasks. Otherwise it is freed when it is garbage. Later requests reject. */
  stop(): void {
    this.#driver.stop()
  }
}

/**
 * A session in memory. Requests fail with the BatonError that a client would get; its `cause` is the handler's unexpected exception.
 * Each method resolves when all that it has caused is done, such as messages. It rejects with an error of that work which no
 * handler has taken.
 */
export class TestSession<T extends SessionType> extends TestApp {
  readonly #driver: Driver
  readonly #record: SessionRecord

  constructor(driver: Driver, record: SessionRecord) {
    super(driver)
    this.#driver = driver
    this.#record = record
  }

  get id(): string {
    return this.#record.id
  }

  /** A copy of the committed state. */
  get state(): T['types']['state'] {
    return { ...this.#driver.typeOf(this.id).shape.createObject(new Draft(toState(this.#record.stored.state))) }
  }

  /** The app's object for the session, or undefined if it is not built. */
  get memory(): T['types']['memory'] | undefined {
    return this.#driver.app.memoryOf(this.id)
  }

  /** All pushes and outputs of tasks so far, also the private ones. A test may empty the list. */
  get pushes(): TestPush[] {
    return this.#record.pushes
  }

  /** All messages that the session has sent. A test may empty the list. */
  get messages(): TestMessage[] {
    return this.#record.messages
  }

  get members(): Member[] {
    return this.#record.stored.members.map(memberOf)
  }

  /** The alarms that are set, earliest first. */
  get alarms(): TestAlarm[] {
    return structuredClone(this.#record.stored.alarms).map(({ name, key, due_us, every_us, ...input }) => ({
      name,
      ...(key && { key }),
      dueMs: due_us / 1000,
      ...(every_us && { everyMs: every_us / 1000 }),
      ...input,
    }))
  }

  /** The tasks that have been started, and have not ended. */
  get tasks(): TestTask[] {
    return structuredClone(this.#record.stored.tasks).map(({ waits_for, due_us, ...task }) => ({
      ...task,
      ...(waits_for && { waitsFor: waits_for, dueMs: due_us! / 1000 }),
    }))
  }

  /** The number of failed alarms, `done` handlers and returned messages that the session keeps for an operator. */
  get keptFailures(): number {
    return this.#record.stored.kept_failures
  }

  get closed(): boolean {
    return this.#record.hasEnded
  }

  /** Resolves to all committed items of a collection, in order. */
  async items<Name extends keyof T['types']['collections'] & string>(
    name: Name,
  ): Promise<ItemsOf<T['types']['collections'][Name]>> {
    const collection = this.#driver.typeOf(this.id).collections.get(name)
    if (!collection) throw new TypeError(`no collection "${name}"`)
    const items = await this.#driver.readItems(this.id, name)
    return items.map(({ value, ...place }) => {
      const bytes = Buffer.from(value, 'base64')
      return { ...place, value: collection.holdsBytes ? new Uint8Array(bytes) : JSON.parse(bytes.toString()) }
    }) as any
  }

  /** Runs a call or a query as a back end, also an internal one. */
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

  /**
   * Attaches a new tab that has a ticket: of a user, or anonymous. `onJoin` runs if it is its member's first. It fails with
   * `bad_secret` if a login or a message has opened the session, because such a session has no ticket.
   */
  join(identity = '', options?: { permission?: Permission }): Promise<TestTab<T>> {
    return join(this.#driver, this.id, identity, options?.permission ?? 'call')
  }

  /** Attaches a new tab of a user who has no ticket. It fails with `permission_denied` unless `authorize` admits the user. */
  login(user: string, options?: { claims?: Claims }): Promise<TestTab<T>> {
    return login(this.#driver, this.id, user, { claims: options?.claims })
  }

  /** Runs a number of ticks, each after the calls of the one before, while the clock stands still. The session needs a member. */
  async tick(count = 1): Promise<void> {
    for (let i = 0; i < count; i++) {
      const room = this.#driver.app.roomOf(this.id)
      if (!room) throw new TypeError('a session ticks only while it has members: call join first')
      room.tick()
      await this.#driver.request({ op: 'settle' })
    }
  }

  /** Retries the kept failures once, as `baton session retry` does. It rejects with the error of one that is still kept. */
  retryFailures(): Promise<void> {
    return this.#request('retry')
  }

  /**
   * Advances to the end of the session's TTL. `onExpiry` runs, and the session ends unless that has set an alarm or started a task.
   * It fails with `bad_request` while the TTL does not run, such as while the session has members, alarms or tasks.
   */
  expire(): Promise<void> {
    return this.#request('expire')
  }

  async #request(op: string, name?: string, input?: unknown): Promise<any> {
    return this.#driver.request({ op, session: this.id, name }, encode(input, 'the input'))
  }
}
