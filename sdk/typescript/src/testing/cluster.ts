import { BatonError } from '../client.js'
import type { SessionType } from '../define.js'
import type { TestOptions } from './hosted.js'
import type { Claims } from '../login.js'
import { authorizeOpen } from './logins.js'
import { TestApp, TestSession } from './session.js'
import type { TestTab } from './tab.js'
import { World } from './world.js'

type Types = Record<string, SessionType>

/** The type that an id selects. It is unchecked if the compiler does not know the id's beginning. */
type TypeOf<All extends Types, Id> = Id extends `${infer Name}:${string}` ? All[Name & keyof All] : SessionType

/**
 * Returns a new session in memory, whose default id is `test:1`. Its time stands still, and its tasks wait, until the test
 * runs them. Its messages are listed, and not delivered.
 */
export function testSession<T extends SessionType>(
  type: T,
  options: TestOptions<T['types']['state']> & { id?: string } = {},
): TestSession<T> {
  const world = new World(undefined)
  return new TestSession(world.open(options.id ?? 'test:1', options, type), world)
}

/** Returns a cluster in memory, with an app that serves `types`, as in `serve`. Its sessions share a clock, and get each other's messages. */
export function testCluster<All extends Types>(types: All): TestCluster<All> {
  return new TestCluster(new World(types))
}

export class TestCluster<All extends Types> extends TestApp {
  readonly #world: World

  constructor(world: World) {
    super(world)
    this.#world = world
  }

  /** The ids of the sessions that exist, sorted. */
  get ids(): string[] {
    return this.#world.sessions.map(session => session.stored.id).sort()
  }

  /** Opens a session, as a back end does. It throws `session_exists` if the id is taken. */
  open<Id extends string>(
    id: Id,
    options: TestOptions<TypeOf<All, Id>['types']['state']> = {},
  ): TestSession<TypeOf<All, Id>> {
    return new TestSession(this.#world.open(id, options), this.#world)
  }

  /** Returns a session that exists, such as one that a message has opened. Otherwise it throws `unknown_session`. */
  session<Id extends string>(id: Id): TestSession<TypeOf<All, Id>> {
    const session = this.#world.find(id)
    if (!session) throw new BatonError('unknown_session', `the session ${id} does not exist`)
    return new TestSession(session, this.#world)
  }

  /** Attaches a new tab of a user who has no ticket. With `open`, `authorizeOpen` decides on a session that does not exist. */
  async login<Id extends string>(
    id: Id,
    user: string,
    options?: { open?: boolean; claims?: Claims },
  ): Promise<TestTab<TypeOf<All, Id>>> {
    if (options?.open && !this.#world.find(id)) {
      await authorizeOpen(this.#world.typeOf(id), id, user, options.claims)
      if (!this.#world.find(id)) this.#world.open(id, { identity: user })
    }
    return this.session(id).login(user, options)
  }

  /** With `types`, the new app is another version, which takes over the sessions' states. */
  override deploy(types?: Types): Promise<void> {
    return this.#world.deploy(types)
  }
}
