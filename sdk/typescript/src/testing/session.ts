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

/** The methods with which a test controls the app and the clock. They affect all sessions of the cluster. */
export class TestApp {
  readonly #driver: Driver

  constructor(driver: Driver) {
    this.#driver = driver
  }

  /**
   * Advances virtual time by `ms` milliseconds. Alarms, their retries and ticks run when they are due, and sessions
   * expire. `advance(0)` runs the alarms that are due now. Rejects if an alarm ends up as failed work.
   *
   * A task whose wait times out continues at that time, with its steps and further waits. No other task starts, but a
   * running task may time out.
   */
  async advance(ms: number): Promise<void> {
    if (!(ms >= 0 && ms <= 1e12)) throw new RangeError(`cannot advance by ${ms}: give 0 to 1e12 milliseconds`)
    await this.#driver.request({ op: 'advance', us: Math.round(ms * 1000) })
  }

  /**
   * Runs tasks and their `done` handlers until each task has ended, is waiting, or is kept as failed work. A task that
   * was already failed work gets one more attempt. The test may make calls meanwhile.
   *
   * The clock stands still during an attempt. It advances to the next retry as in `advance`, but not to the end of a
   * wait. Rejects if a `done` handler ends up as failed work.
   */
  runTasks(): Promise<void> {
    return this.#driver.request({ op: 'run_tasks' })
  }

  /** Kills the app, and starts it again. Memory is built from the state, running tasks continue from their checkpoints, and members stay. */
  crash(): Promise<void> {
    return this.#driver.replaceApp(this.#driver.app.types, true)
  }

  /**
   * Replaces the app gracefully, as a deploy does. Sessions with members run `saveMemory`, and the new app rebuilds
   * their memory.
   */
  deploy(): Promise<void> {
    return this.#driver.replaceApp(this.#driver.app.types, false)
  }

  /**
   * Frees the cluster and cancels its tasks. Later requests reject. Without this call, garbage collection frees the
   * cluster.
   */
  stop(): void {
    this.#driver.stop()
  }
}

/**
 * An in-memory session for tests. A request fails with the BatonError that a client would get, whose `cause` is the
 * handler's unexpected exception. Each method resolves once all work that it caused is done, such as the delivery of
 * messages, and rejects if that work fails with an unhandled error.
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

  /** The session's in-memory object (`tx.memory`), or undefined if the app has not built it. */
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
  get failedWork(): number {
    return this.#record.stored.failed_work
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

  /** Runs a call or a query with the rights of a back end, so internal handlers are allowed too. */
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
   * Attaches a new tab with a ticket, as the user `identity` or anonymously. `onJoin` runs if this is the member's
   * first tab. Fails with `bad_secret` if a login or a message opened the session, because such a session has no
   * ticket.
   */
  join(identity = '', options?: { permission?: Permission }): Promise<TestTab<T>> {
    return join(this.#driver, this.id, identity, options?.permission ?? 'call')
  }

  /** Attaches a new tab of a user who has no ticket. It fails with `permission_denied` unless `authorize` admits the user. */
  login(user: string, options?: { claims?: Claims }): Promise<TestTab<T>> {
    return login(this.#driver, this.id, user, { claims: options?.claims })
  }

  /**
   * Runs `count` ticks without advancing the clock. Each tick waits for the calls of the previous one. The session must
   * have a member.
   */
  async tick(count = 1): Promise<void> {
    for (let i = 0; i < count; i++) {
      const room = this.#driver.app.roomOf(this.id)
      if (!room) throw new TypeError('a session ticks only while it has members: call join first')
      room.tick()
      await this.#driver.request({ op: 'settle' })
    }
  }

  /**
   * Retries the session's failed work once, as `baton session retry` does. If some work fails again, rejects with its
   * error.
   */
  retryFailures(): Promise<void> {
    return this.#request('retry')
  }

  /**
   * Advances the clock to the end of the session's TTL. `onExpiry` runs, and the session ends unless the hook sets an
   * alarm or starts a task. Fails with `bad_request` if the TTL is not counting down, for example because the session
   * has members, alarms or tasks.
   */
  expire(): Promise<void> {
    return this.#request('expire')
  }

  async #request(op: string, name?: string, input?: unknown): Promise<any> {
    return this.#driver.request({ op, session: this.id, name }, encode(input, 'the input'))
  }
}
