import type { Cancellation } from './cancellation.js'
import { AppError } from './errors.js'
import { encode } from './json.js'
import type { StepNotes } from './protocol.js'
import { runHasEnded } from './strays.js'

/** Sends a message of an attempt, and resolves to the node's response. `members` is JSON text: further members of the object. */
export type Ask = (type: string, notes: StepNotes, members: string) => Promise<any>

const maxValueBytes = 1008 << 10

/** Returns the JSON text of a value that a task passes to its session. */
export function encodeValue(value: unknown, subject: string): string {
  const text = encode(value, subject) ?? 'null'
  if (Buffer.byteLength(text) > maxValueBytes)
    throw new AppError('value_too_large', `${subject} exceeds ${maxValueBytes} bytes`)
  return text
}

/** The requests of one attempt to its node. They are sent one at a time, also if the task does not await them. */
export class TaskRequests {
  /** What the attempt's next message must tell the node about steps. */
  notes: StepNotes = {}
  #last: Promise<unknown> = Promise.resolve()
  #hasEnded = false

  constructor(
    private readonly cancellation: Cancellation,
    private readonly send: Ask,
  ) {}

  /** Calls `action` when the earlier requests have ended. `name` is the request in the words of an error. */
  inTurn<T>(name: string, action: () => T | Promise<T>): Promise<T> {
    const isLate = this.#hasEnded
    const result = this.#last.then(() => {
      if (isLate) throw runHasEnded(new Error(`${name} was called after the task had returned`))
      this.cancellation.signal.throwIfAborted()
      return action()
    })
    this.#last = result.catch(() => {})
    return result
  }

  /** Sends a message with the notes. Only an action of `inTurn` may call it. */
  ask(type: string, members: string): Promise<any> {
    const { notes } = this
    this.notes = {}
    return this.send(type, notes, members)
  }

  /** Refuses further requests, and resolves when the earlier ones have ended. */
  end(): Promise<unknown> {
    this.#hasEnded = true
    return this.#last
  }
}
