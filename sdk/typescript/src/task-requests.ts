import type { Cancellation } from './cancellation.js'
import { RefusedError } from './errors.js'
import { encode } from './json.js'
import type { StepNotes } from './protocol.js'
import { runHasEnded } from './strays.js'

/**
 * Sends a protocol message of the given `type` for a running task, and resolves to the node's response. `notes` has the
 * fields that report on workflow steps. `members` has the message's other fields, as JSON text without braces.
 */
export type Ask = (type: string, notes: StepNotes, members: string) => Promise<any>

const maxValueBytes = 1008 << 10

/**
 * Returns the JSON text of a value that a task passes to its session. Throws an error that names `subject` if the value
 * is too large or is not JSON.
 */
export function encodeValue(value: unknown, subject: string): string {
  const text = encode(value, subject) ?? 'null'
  if (Buffer.byteLength(text) > maxValueBytes)
    throw new RefusedError('value_too_large', `${subject} exceeds ${maxValueBytes} bytes`)
  return text
}

/**
 * Queues the requests that one attempt of a task makes to its node. They are sent one at a time, even if the task does
 * not await them.
 */
export class TaskRequests {
  /**
   * The workflow steps that the task has replayed from recorded results, or wrongly run at the same time, since its
   * last message. The next message reports them to the node.
   */
  notes: StepNotes = {}
  #last: Promise<unknown> = Promise.resolve()
  #hasEnded = false

  constructor(
    private readonly cancellation: Cancellation,
    private readonly send: Ask,
  ) {}

  /** Calls `action` when the earlier requests have ended. `name` describes the request in error messages. */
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

  /**
   * Sends a message to the node, together with the unsent `notes` about workflow steps, and resolves to the response.
   * `members` has the message's fields, as JSON text without braces. Call `ask` only inside `inTurn`, which keeps
   * requests from overlapping.
   */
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
