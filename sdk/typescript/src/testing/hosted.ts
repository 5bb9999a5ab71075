import type { SessionType } from '../define.js'
import { AppError } from '../errors.js'
import type { Claims, Permission } from '../login.js'
import { Room } from '../room.js'
import type { Effects } from '../transaction.js'
import { type Attached, Audience } from './audience.js'
import type { Background } from './background.js'
import { authorize } from './logins.js'
import { failureOf, type Request, StoredSession } from './stored.js'

export interface TestOptions<S> {
  /** Fields that differ from their defaults. */
  state?: Partial<S>
  /** The identity with which the session is opened. Handlers see it, unless a request has its own. */
  identity?: string
  /** The version that has stored `state`, to test `migrate`. That runs before the first request. */
  stateVersion?: number
}

/** `to` is the id of a member or tab, if the push is private. */
export interface TestPush {
  topic: string
  value: any
  to?: string
}

export interface TestMessage {
  to: string
  name: string
  input: any
}

/** A message as an app passes it to its node. */
export interface Outgoing extends TestMessage {
  open?: { identity?: string }
}

/** What the sessions of a test share. */
export interface Host {
  readonly nowMs: number
  readonly background: Background
  send(sender: StoredSession, message: Outgoing): void
}

/** A session with its clients and its room. It passes on the effects of each commit. */
export class HostedSession {
  readonly stored: StoredSession
  readonly audience = new Audience()
  readonly pushes: TestPush[] = []
  readonly messages: TestMessage[] = []
  /** Exists while the session has members. */
  room: Room | undefined
  #roomSinceMs = 0
  #ticks = 0

  constructor(
    type: SessionType,
    id: string,
    options: TestOptions<object>,
    private readonly host: Host,
  ) {
    this.stored = new StoredSession(type, id, options.identity ?? '', options.state ?? {}, {
      nowMs: () => host.nowMs,
      members: () => this.audience.members,
      fail: thrown => host.background.fail(thrown),
      ran: (request, effects) => {
        if (effects) this.#passOn(effects)
        if (request.kind !== 'load') this.#loadMemory()
      },
    })
    this.stored.stateVersion = options.stateVersion ?? type.stateVersion
  }

  /** The time of the next alarm or tick. */
  get dueMs(): number {
    return Math.min(this.stored.alarms[0]?.dueMs ?? Infinity, this.#tickDueMs)
  }

  get #tickDueMs(): number {
    const { tick } = this.stored.type
    return tick && this.room ? this.#roomSinceMs + ((this.#ticks + 1) * 1000) / tick.hz : Infinity
  }

  /** Runs the next alarm or tick. */
  async runDue(): Promise<void> {
    if (this.dueMs < this.#tickDueMs) return this.stored.runAlarm(this.stored.alarms[0]!)
    this.#ticks++
    this.room!.tick()
  }

  attach(identity: string, permission: Permission, login?: Claims): Attached {
    const before = this.audience.members,
      client = this.audience.attach(identity, permission, login)
    this.host.background.start(this.#followMembers(before, client))
    return client
  }

  detach(client: Attached): Promise<void> {
    const before = this.audience.members
    this.audience.detach(client)
    return this.#followMembers(before, client)
  }

  /** Runs the hooks, and updates the room, after a client has changed the members. */
  async #followMembers(before: string[], { id: member, identity }: Attached): Promise<void> {
    const { stored } = this,
      { hooks } = stored.type,
      { length } = this.audience.members
    const joined =
      hooks.onJoin && length > before.length && stored.run({ kind: 'join', name: 'onJoin', member, identity })
    if (length > 0) this.#updateRoom()
    await (length > 0 ? joined : this.#stopRoom())
    if (length >= before.length) return
    await stored.idle // the member's join may still be running
    const hasJoined = !stored.failedJoins.delete(member)
    if (hooks.onLeave && hasJoined && !stored.closed)
      await stored.run({ kind: 'leave', name: 'onLeave', member, identity })
  }

  /** An expelled client keeps what has arrived since only if it is admitted again. */
  async #authorizeAgain(client: Attached): Promise<void> {
    const pushes = client.pushes.length,
      signals = client.signals.length
    const permission = await authorize(this.stored, client.identity, client.login).catch(() => undefined),
      before = this.audience.members
    if (permission) {
      client.permission = permission
      return this.#followMembers(before, client)
    }
    client.pushes.splice(pushes)
    client.signals.splice(signals)
    return this.detach(client)
  }

  push(push: TestPush): void {
    this.pushes.push(push)
    for (const client of this.audience.of(push.to))
      client.pushes.push({ topic: push.topic, value: structuredClone(push.value) })
  }

  /** Hands the session to a new app, which has no memory of it. The former app saves its memory unless it has crashed. */
  async replaceApp(type: SessionType, hasCrashed: boolean): Promise<void> {
    await this.stored.idle
    if (!hasCrashed) await this.#stopRoom()
    this.#endRoom()
    this.stored.memory.discard()
    this.stored.type = type
    await this.stored.migrate()
    this.#updateRoom()
  }

  async expire(): Promise<void> {
    const { stored } = this,
      isBusy = () => stored.alarms.length > 0 || stored.tasks.length > 0
    if (isBusy() || this.audience.members.length > 0)
      throw new TypeError('a session does not expire while it has members, alarms or tasks')
    try {
      if (stored.type.hooks.onExpiry) await stored.run({ kind: 'expiry', name: 'onExpiry' })
    } finally {
      if (!isBusy()) stored.close('session_expired')
      this.#passOn({})
    }
  }

  #passOn({ expel = [], pushes = [], signals = [], messages = [] }: Effects): void {
    for (const client of this.audience.all) {
      if (client.login && expel.includes(JSON.stringify(client.identity)))
        this.host.background.start(this.#authorizeAgain(client))
    }
    for (const text of pushes) this.push(JSON.parse(text))
    this.#sendSignals(signals)
    for (const text of messages) {
      const { to, name, input } = JSON.parse(text)
      this.messages.push({ to, name, input })
      this.host.send(this.stored, JSON.parse(text))
    }
    if (!this.stored.closed) return
    for (const client of this.audience.all) this.audience.detach(client)
    this.#endRoom()
  }

  #sendSignals(signals: string[]): void {
    for (const text of signals) {
      const { to, name, value } = JSON.parse(text)
      for (const client of this.audience.of(to)) client.signals.push({ name, value: structuredClone(value) })
    }
  }

  #updateRoom(): void {
    const members = this.audience.callers
    if (members.length === 0) return
    this.room ??= this.#newRoom()
    this.room.update({ members })
    this.#loadMemory()
  }

  #newRoom(): Room {
    const {
      stored,
      host: { background, nowMs },
    } = this
    this.#roomSinceMs = nowMs
    this.#ticks = 0
    return new Room(stored.type, stored.id, stored.memory, {
      sendSignals: signals => this.#sendSignals(signals),
      call: (kind, name, input) => this.#callForRoom({ kind, name, input: JSON.parse(input) }),
      logError: (_, thrown) => background.fail(thrown),
    })
  }

  #callForRoom(request: Request): Promise<unknown> {
    const reply = this.stored.run(request).catch(cause => {
      const { code, message } = failureOf(cause)
      throw new AppError(code, message, { cause })
    })
    this.host.background.start(reply.catch(() => {})) // the room reports the error
    return reply
  }

  // A room is told no versions, so that it needs no timer.
  #loadMemory(): void {
    if (this.room && this.stored.lacksMemory)
      this.host.background.start(
        this.stored.idle.then(
          () => this.room && this.stored.lacksMemory && this.stored.run({ kind: 'load', name: 'memory' }),
        ),
      )
  }

  async #stopRoom(): Promise<void> {
    const { room } = this
    this.room = undefined
    if (!this.stored.closed) await room?.stop().catch(thrown => this.host.background.fail(thrown))
  }

  #endRoom(): void {
    this.room?.end()
    this.room = undefined
  }
}
