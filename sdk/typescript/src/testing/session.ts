import { type Arguments, type Calls, type Queries, type Reply } from '../client.js'
import type { Collection, ListPage, MapPage } from '../collections.js'
import type { Member } from '../context.js'
import type { SessionType } from '../define.js'
import type { Claims, Permission } from '../login.js'
import { memberOf } from '../members.js'
import type { HostedSession, TestMessage, TestPush } from './hosted.js'
import { authorize } from './logins.js'
import { describeTask, type TestAlarm, type TestTask } from './stored.js'
import { findHandler, TestTab } from './tab.js'
import type { World } from './world.js'

type ItemsOf<C> =
  C extends Collection<'list', infer T>
    ? ListPage<T>['items']
    : C extends Collection<'map', infer T>
      ? MapPage<T>['items']
      : never

/** What a test does to the app and its clock. It concerns all sessions of a cluster. */
export class TestApp {
  readonly #world: World

  constructor(world: World) {
    this.#world = world
  }

  /**
   * Lets time pass, and runs each alarm and tick that is due. An alarm that throws is retried without delay, and then
   * goes to `onFailure`. Where a node would keep the failure, `advance` rejects, and the next call runs the alarm once more.
   */
  advance(ms: number): Promise<void> {
    return this.#world.advance(ms)
  }

  /**
   * Runs tasks and their `done` handlers, one after the other, until no task is left. Failed attempts are
   * retried without delay. Calls may run meanwhile. A `done` handler that throws is treated as in `advance`: where
   * a node would keep the result, `runTasks` rejects, and the next call runs `done` again.
   */
  runTasks(): Promise<void> {
    return this.#world.runTasks()
  }

  /** Kills the app, and starts it again. Memory is built from the state, running tasks continue from their checkpoints, and members stay. */
  crash(): Promise<void> {
    return this.#world.crash()
  }

  /** Replaces the app as planned. `saveMemory` runs in the sessions that have members, and then their memory is built again. */
  deploy(): Promise<void> {
    return this.#world.deploy()
  }
}

/**
 * A session in memory. Requests fail with the BatonError that a client would get; its `cause` is the handler's exception. Each
 * method resolves when all that it has caused is done, such as messages. It rejects if a node or an app would log an error of that work.
 */
export class TestSession<T extends SessionType> extends TestApp {
  readonly #session: HostedSession
  readonly #world: World

  constructor(session: HostedSession, world: World) {
    super(world)
    this.#session = session
    this.#world = world
  }

  get id(): string {
    return this.#session.stored.id
  }

  /** A copy of the committed state. */
  get state(): T['types']['state'] {
    return this.#session.stored.state
  }

  /** The app's object for the session, or undefined if it is not built. */
  get memory(): T['types']['memory'] | undefined {
    return this.#session.stored.memory.value
  }

  /** All pushes and outputs of tasks so far, also the private ones. A test may empty the list. */
  get pushes(): TestPush[] {
    return this.#session.pushes
  }

  /** All messages that the session has sent. A test may empty the list. */
  get messages(): TestMessage[] {
    return this.#session.messages
  }

  get members(): Member[] {
    return this.#session.audience.members.filter(id => !this.#session.stored.failedJoins.has(id)).map(memberOf)
  }

  /** The alarms that are set, earliest first. `dueMs` counts from the start of the test. */
  get alarms(): TestAlarm[] {
    return this.#session.stored.alarms.map(({ request, kept, ...alarm }) => structuredClone(alarm))
  }

  /** The tasks that have been started, and have not ended. */
  get tasks(): TestTask[] {
    return this.#session.stored.tasks.map(describeTask)
  }

  get closed(): boolean {
    return this.#session.stored.closed
  }

  /** Returns a copy of all committed items of a collection, in order. */
  items<Name extends keyof T['types']['collections'] & string>(name: Name): ItemsOf<T['types']['collections'][Name]> {
    const { type, items } = this.#session.stored
    if (!type.collections.has(name)) throw new TypeError(`no collection "${name}"`)
    return items
      .all(name)
      .map(({ bytes, value, ...place }) => ({
        ...place,
        value: bytes === undefined ? structuredClone(value) : new Uint8Array(Buffer.from(bytes, 'base64')),
      })) as any
  }

  /** Runs a call or a query as a back end, also an internal one. */
  call<Name extends keyof Calls<T> & string>(
    name: Name,
    ...[input, options]: Arguments<Calls<T>[Name], { identity?: string }>
  ): Promise<Reply<Calls<T>[Name]>> {
    return this.#run('call', name, input, options?.identity)
  }

  query<Name extends keyof Queries<T> & string>(
    name: Name,
    ...[input, options]: Arguments<Queries<T>[Name], { identity?: string }>
  ): Promise<Reply<Queries<T>[Name]>> {
    return this.#run('query', name, input, options?.identity)
  }

  /** Attaches a new tab that has a ticket: of a user, or anonymous. `onJoin` runs if it is its member's first. */
  join(identity = '', options?: { permission?: Permission }): Promise<TestTab<T>> {
    return this.#attach(identity, options?.permission ?? 'call')
  }

  /** Attaches a new tab of a user who has no ticket. It fails with `permission_denied` unless `authorize` admits the user. */
  async login(user: string, options?: { claims?: Claims }): Promise<TestTab<T>> {
    const claims = options?.claims ?? {}
    return this.#attach(user, await authorize(this.#session.stored, user, claims), claims)
  }

  /** Runs a number of ticks, each after the calls of the one before, while the clock stands still. The session needs a member. */
  async tick(count = 1): Promise<void> {
    if (!this.#session.room) throw new TypeError('a session ticks only while it has members: call join first')
    for (let i = 0; i < count; i++) await this.#world.background.step(() => this.#session.room?.tick())
  }

  /** Runs `onExpiry`, and ends the session unless that has set an alarm or started a task. No session expires by `advance`. */
  expire(): Promise<void> {
    return this.#world.background.step(() => this.#session.expire())
  }

  #run(method: 'call' | 'query', name: string, input: unknown, identity: string | undefined): Promise<any> {
    const { stored } = this.#session
    return this.#world.background.step(() =>
      stored.run({ kind: findHandler(stored.type, method, name).kind, name, input, identity }),
    )
  }

  #attach(identity: string, permission: Permission, login?: Claims): Promise<TestTab<T>> {
    const session = this.#session,
      { background } = this.#world
    return background.step(() => {
      session.stored.checkOpen()
      return new TestTab(session.attach(identity, permission, login), session, background)
    })
  }
}
