import { BatonError } from '../client.js'
import type { SessionType } from '../define.js'
import { Background } from './background.js'
import { type Host, HostedSession, type Outgoing, type TestOptions } from './hosted.js'
import { storedFailureOf, type StoredSession } from './stored.js'
import { loseAttempts, runTask, waitingTask } from './tasks.js'

/** The sessions of a test, with their clock and the messages between them. */
export class World implements Host {
  nowMs = 0
  readonly background = new Background()
  readonly #sessions = new Map<string, HostedSession>()

  /** Without `types`, the world has one session, and delivers no messages. */
  constructor(private types: Record<string, SessionType> | undefined) {}

  get sessions(): HostedSession[] {
    return [...this.#sessions.values()].filter(session => !session.stored.closed)
  }

  find(id: string): HostedSession | undefined {
    const session = this.#sessions.get(id)
    return session?.stored.closed ? undefined : session
  }

  typeOf(id: string): SessionType {
    const type = Object.entries(this.types ?? {}).find(([name]) => id.startsWith(`${name}:`))?.[1]
    if (!type)
      throw new TypeError(
        `no session type for the id "${id}": an id is TYPE:NAME, with a type that testCluster was given`,
      )
    return type
  }

  open(id: string, options: TestOptions<object>, type = this.typeOf(id)): HostedSession {
    if (this.find(id)) throw new BatonError('session_exists', `the session ${id} exists`)
    const session = new HostedSession(type, id, options, this)
    this.#sessions.set(id, session)
    return session
  }

  send(sender: StoredSession, message: Outgoing): void {
    if (this.types) this.background.start(this.#deliver(sender, message))
  }

  async advance(ms: number): Promise<void> {
    const endMs = this.nowMs + ms
    for (let next; (next = this.#nextDue()) && next.dueMs <= endMs;) {
      const due = next
      this.nowMs = Math.max(this.nowMs, due.dueMs)
      await this.background.step(() => due.runDue())
    }
    this.nowMs = endMs
  }

  async runTasks(): Promise<void> {
    for (let next; (next = this.sessions.find(session => waitingTask(session.stored)));) {
      const session = next
      await this.background.step(() =>
        runTask(session.stored, waitingTask(session.stored)!, (topic, value) => session.push({ topic, value })),
      )
    }
  }

  crash(): Promise<void> {
    return this.background.step(async () => {
      for (const session of this.sessions) {
        loseAttempts(session.stored)
        await session.replaceApp(session.stored.type, true)
      }
    })
  }

  deploy(types = this.types): Promise<void> {
    this.types = types
    return this.background.step(async () => {
      for (const session of this.sessions)
        await session.replaceApp(types ? this.typeOf(session.stored.id) : session.stored.type, false)
    })
  }

  #nextDue(): HostedSession | undefined {
    return this.sessions.reduce<HostedSession | undefined>(
      (first, session) => (first && first.dueMs <= session.dueMs ? first : session),
      undefined,
    )
  }

  // The message is queued before the first await, and so behind the sender's earlier messages.
  async #deliver(sender: StoredSession, { to, name, input, open }: Outgoing): Promise<void> {
    const receiver = (this.find(to) ?? (open && this.open(to, { identity: open.identity })))?.stored
    try {
      if (!receiver) throw new BatonError('unknown_session', `the session ${to} does not exist`)
      if (!receiver.type.calls.has(name)) throw new BatonError('unknown_method', `no call "${name}"`)
      await receiver.run({ kind: 'call', name, input, sender: sender.id })
    } catch (cause) {
      const { code, message } = storedFailureOf(cause)
      if (sender.closed || !sender.type.hooks.onFailure) {
        throw new Error(
          `the message "${name}" of ${sender.id} to ${to} has had no effect, and no onFailure took it: ${code}: ${message}`,
          { cause },
        )
      }
      await sender.run({ kind: 'failure', name, input, to, error: { code, message } })
    }
  }
}
