// The types through which handlers and tasks use streams.
import type { Member } from '../context.js'

/** The read-only properties of a stream between a client and a session, as handlers see them. */
export interface StreamInfo<Data = any, Name extends string = string> {
  /** The stream's id, unique within the session. Keep it to find the stream in another handler or in a task. */
  readonly id: string
  /** The name under which the stream is declared in the `streams` option of `defineSession`. */
  readonly name: Name
  /** The member that has opened the stream. */
  readonly member: Member
  /** The id of the browser tab that has opened the stream. */
  readonly tab: string
  /** The application's own data for this stream. Undefined until a handler assigns it. */
  readonly data: Data
  /** The number of messages that were sent to the client, whether or not it has read them. */
  readonly sent: number
}

/** An open stream in a transaction. Its effects commit with the transaction. Do not use it after the handler has returned. */
export interface Stream<Outgoing = any, Data = any, Name extends string = string> extends StreamInfo<Data, Name> {
  /**
   * The application's own data for this stream: JSON of up to 4 KiB, and undefined at first. Change it in place, or
   * assign it.
   */
  data: Data
  /**
   * Sends a string as text, bytes as binary, and any other value as JSON. It never waits. It throws a TypeError for a
   * value that is not JSON, a RangeError if the handler's messages exceed 3 MiB in total, and an AppError
   * `stream_ended` if this handler has closed the stream.
   */
  send(message: Outgoing): void
  /**
   * Ends the stream cleanly, after its messages. `status` is the close code for a WebSocket: 1000 to 1003, 1007 to 1014, or 3000
   * to 4999. `text` has up to 256 bytes. A stream that is closed already stays as it is.
   */
  close(status?: number, text?: string): void
  /** Ends the stream with an error, which the client gets after the messages: an AppError, another Error, or a task's `error`. */
  fail(error: Error | { readonly code: string; readonly message: string }): void
}

/** The additional method that a stream has inside its hook `message`. */
export interface Postponable {
  /**
   * Postpones the client's message: discards the effects of the running `message` hook, and runs the hook again for the
   * same message after a pause. The client's later messages wait. It throws a TypeError if the hook has used
   * `tx.memory`, whose changes cannot be dropped: use `tx.peekMemory()` to decide whether to postpone.
   */
  later(): void
}

/** How a stream has closed. */
export interface StreamEnd {
  /**
   * Why the stream has closed. `done`: a handler has closed it. `failed`: a hook has thrown, or a handler has called
   * `fail`. `cancelled`: the client has closed it. `lost`: the client was absent for a minute, or the session was
   * restored from a backup. `too_slow`: too many messages waited for the client.
   */
  readonly reason: 'done' | 'failed' | 'cancelled' | 'lost' | 'too_slow'
  /** The error that ended the stream. Set if `reason` is `failed`. */
  readonly error?: { readonly code: string; readonly message: string }
  /** The close code and the text that the closing side has given, if any. */
  readonly status?: number
  readonly text?: string
}

/** The handle through which a task sends messages on a stream. */
export interface TaskStream<Outgoing = any, Checkpoint = any> {
  /**
   * Sends a message of up to 1,000 KiB, and saves `checkpoint` as the task's progress in the same commit. A retry of
   * the task that continues from that checkpoint, which it gets as `resume`, thus repeats no message and skips none. It
   * resolves when the message is queued, and waits while the client is more than 1 MiB behind. It rejects with
   * `stream_ended` once the stream is known to have closed; that error ends the task without a retry.
   */
  send(message: Outgoing, checkpoint: Checkpoint): Promise<void>
}
