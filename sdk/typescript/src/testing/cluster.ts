import { BatonError, type ListedSession, type TagOptions } from '../client.js'
import type { SessionType } from '../define.js'
import { encode } from '../json.js'
import type { Claims } from '../login.js'
import type { Types } from './app.js'
import { Driver } from './driver.js'
import { TestApp, TestSession } from './session.js'
import { login, type TestTab } from './tab.js'

export interface TestOptions<S> {
  /** Initial values for fields of the session's state. They replace what `onCreate` has stored. */
  state?: Partial<S>
  /** The identity with which the session is opened. Handlers see it, unless a request has its own. */
  identity?: string
  /**
   * The version under which `state` is stored. Set an older one to test `migrate`, which runs before the first request.
   */
  stateVersion?: number
}

/**
 * The session type that the prefix of `Id` names, or the general `SessionType` if the compiler does not know the
 * prefix.
 */
type TypeOf<All extends Types, Id> = Id extends `${infer Name}:${string}` ? All[Name & keyof All] : SessionType

/**
 * Returns a new in-memory session for a test, by default with the id `test:1`. The clock, alarms and tasks only run
 * when the test asks for that. Messages to other sessions are recorded in `messages`, and not delivered. Requests
 * reject unless the program `baton` is in PATH or named by BATON_BIN.
 */
export function testSession<T extends SessionType>(
  type: T,
  options: TestOptions<T['types']['state']> & { id?: string } = {},
): TestSession<T> {
  const { id = 'test:1' } = options
  const driver = new Driver({ [id.split(':')[0]!]: type }, true)
  return new TestCluster(driver).open(id, options) as TestSession<T>
}

/** Returns a cluster in memory, with an app that serves `types`, as in `serve`. Its sessions share a clock, and get each other's messages. */
export function testCluster<All extends Types>(types: All): TestCluster<All> {
  return new TestCluster(new Driver(types, false))
}

export class TestCluster<All extends Types> extends TestApp {
  readonly #driver: Driver

  constructor(driver: Driver) {
    super(driver)
    this.#driver = driver
  }

  /** The ids of the sessions that exist, sorted. */
  get ids(): string[] {
    return [...this.#driver.records.sessions.keys()].sort()
  }

  /** Opens a session, as a back end does. It throws `session_exists` if the id is taken. Any other refusal fails the next request. */
  open<Id extends string>(
    id: Id,
    options: TestOptions<TypeOf<All, Id>['types']['state']> = {},
  ): TestSession<TypeOf<All, Id>> {
    const driver = this.#driver
    const type = driver.typeOf(id)
    if (driver.records.sessions.has(id)) throw new BatonError('session_exists', `the session ${id} exists`)
    const { identity, stateVersion } = options
    const state = encode(options.state, 'state')
    driver.enqueue({ op: 'open', session: id, identity })
    if (state !== undefined || stateVersion !== undefined)
      driver.enqueue({ op: 'plant', session: id, state_version: stateVersion ?? type.stateVersion }, 'state', state)
    const record = driver.records.session(id)
    record.stored.state = JSON.parse(state ?? '{}')
    return new TestSession(driver, record)
  }

  /** Returns a session that exists, such as one that a message has opened. Otherwise it throws `unknown_session`. */
  session<Id extends string>(id: Id): TestSession<TypeOf<All, Id>> {
    const record = this.#driver.records.sessions.get(id)
    if (!record) throw new BatonError('unknown_session', `the session ${id} does not exist`)
    return new TestSession(this.#driver, record)
  }

  /** Resolves to all sessions of a type that have a tag, as `list` of a back end yields them. */
  list<Summary = any>(type: string, { tag, openedBy }: TagOptions): Promise<ListedSession<Summary>[]> {
    return this.#driver.request({ op: 'list', prefix: type.replace(/^[^:]+$/, '$&:'), tag, opened_by: openedBy })
  }

  /** Attaches a new tab of a user who has no ticket. With `open`, `authorizeOpen` decides on a session that does not exist. */
  login<Id extends string>(
    id: Id,
    user: string,
    options?: { open?: boolean; claims?: Claims },
  ): Promise<TestTab<TypeOf<All, Id>>> {
    return login(this.#driver, id, user, options)
  }

  /**
   * Replaces the app gracefully. Pass `types` to deploy another version, which migrates each session before its next
   * request.
   */
  override async deploy(types: Types = this.#driver.app.types): Promise<void> {
    await this.#driver.replaceApp(types, false)
  }
}
