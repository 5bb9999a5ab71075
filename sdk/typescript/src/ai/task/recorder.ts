import type { TaskContext } from '../../index.js'
import { unstoredText } from '../calls.js'
import { type Chunk, isResult, joinDeltas, type Progress } from '../chunks.js'
import { isTooDeep, type NewFile, splitValue, TooLargeError, upload } from '../files.js'
import type { StepUsage } from '../session/schema.js'
import type { Save } from '../session/writes.js'
import { toWriteFailure } from './failures.js'

/** The minimum interval between two batches of chunks that are pushed to pages. */
const emitEveryMs = 100
/**
 * Chunks are first emitted as task output, and saved to the chat's history once their JSON exceeds this total length.
 * This bounds how much of the task's output a newly opened page must read.
 */
const unsavedLengthMax = 32 << 10
/** Chunks whose JSON is longer than this are searched for values to store as files. */
const plainLengthMax = 16 << 10
const transientBytesMax = 512 << 10

/**
 * Makes the chunks of an answer durable, in order. Small chunks are first emitted as task output, which is pushed to
 * pages, and saved to the history later. Large chunks and tool results are saved directly, so that they are written to
 * the Raft log only once.
 */
export class Recorder {
  /**
   * The answer's chunks in order: those saved in the chat's history, followed by those that were only pushed to pages
   * so far. Chunks that are still buffered for the next push are not included.
   */
  readonly chunks: Chunk[]
  #saved: number
  #waiting: Chunk[] = []
  #transient: Chunk[] = []
  #unsavedLength = 0
  #timer: ReturnType<typeof setTimeout> | undefined
  #emittedAt = -Infinity
  #failure: Error | undefined

  /**
   * `emitted` are the chunks that an earlier attempt pushed to pages, but did not save. They keep their indexes,
   * because pages already have them.
   */
  constructor(
    private readonly task: Pick<TaskContext, 'emit' | 'call'>,
    private readonly number: number,
    saved: readonly Chunk[],
    emitted: readonly Chunk[],
  ) {
    this.chunks = [...saved, ...emitted]
    this.#saved = saved.length
  }

  /**
   * Records a chunk, which must be plain JSON. Await each call before the next. Throws a TooLargeError for an oversized
   * chunk, except that an oversized tool result is stored as a tool error.
   */
  async add(chunk: Chunk): Promise<void> {
    if (this.#failure) throw this.#failure
    const { length } = JSON.stringify(chunk)
    if ('transient' in chunk && chunk.transient) return this.#addTransient(chunk, length)
    if (length > plainLengthMax || isTooDeep(chunk)) return this.#addLarge(chunk)
    this.#waiting.push(chunk)
    this.#unsavedLength += length
    if (this.#unsavedLength > unsavedLengthMax || isResult(chunk) || chunk.type === 'finish') return this.save()
    this.#emitSoon()
  }

  /**
   * Appends `chunks` to the answer, and resolves when they and all earlier chunks are saved in the chat's history. They
   * must be small, because unlike `add`, this method does not move large values into files.
   */
  async save(chunks: readonly Chunk[] = []): Promise<void> {
    if (this.#transient.length > 0) this.#emit()
    this.chunks.push(...this.#takeWaiting(), ...chunks)
    const save: Save = { at: this.#saved, chunks: this.chunks.slice(this.#saved) }
    this.#saved = this.chunks.length
    this.#unsavedLength = 0
    if (save.chunks.length > 0) await this.#call('save', save)
  }

  /**
   * Sends a model step's token usage to the session, without waiting for the reply. It is stored before any later
   * chunk. If storing fails, the next attempt to add or save chunks throws the error.
   */
  saveUsage(usage: StepUsage): void {
    this.#call('saveUsage', usage).catch(() => {})
  }

  /** Drops the buffered chunks, and cancels the timer that would emit them. */
  end(): void {
    this.#takeWaiting()
  }

  async #addTransient(chunk: Chunk, length: number): Promise<void> {
    if (length > plainLengthMax && Buffer.byteLength(JSON.stringify(chunk)) > transientBytesMax) {
      throw new TooLargeError(`a transient part has at most ${transientBytesMax} bytes`)
    }
    this.#transient.push(chunk)
    this.#unsavedLength += length
    if (this.#unsavedLength > unsavedLengthMax) await this.save()
    else this.#emitSoon()
  }

  async #addLarge(chunk: Chunk): Promise<void> {
    await this.save()
    try {
      const { item, files } = splitValue(chunk)
      await this.#saveWithFiles(item, files)
    } catch (error) {
      if (!(error instanceof TooLargeError && chunk.type === 'tool-output-available')) throw error
      const errorText = unstoredText(error)
      if (!chunk.preliminary)
        await this.save([
          {
            type: 'tool-output-error',
            toolCallId: chunk.toolCallId,
            providerExecuted: chunk.providerExecuted,
            errorText,
          },
        ])
    }
  }

  async #saveWithFiles(chunk: Chunk, files: readonly NewFile[]): Promise<void> {
    try {
      for (const file of files) await upload(file, piece => this.#call('upload', piece))
      await this.save([chunk])
    } catch (error) {
      await this.task
        .call(
          'discard',
          files.map(file => file.ref.id),
        )
        .catch(() => {}) // unused files expire anyway after an hour
      throw error
    }
  }

  #emitSoon(): void {
    this.#timer ??= setTimeout(() => this.#emit(), Math.max(0, this.#emittedAt + emitEveryMs - performance.now()))
  }

  #emit(): void {
    const progress: Progress = { number: this.number, at: this.chunks.length, chunks: this.#takeWaiting() }
    if (this.#transient.length > 0) progress.transient = this.#transient.splice(0)
    this.chunks.push(...progress.chunks)
    this.#emittedAt = performance.now()
    if (!this.#failure) this.task.emit(progress).catch(error => this.#fail(error))
  }

  #takeWaiting(): Chunk[] {
    clearTimeout(this.#timer)
    this.#timer = undefined
    return joinDeltas(this.#waiting.splice(0))
  }

  async #call(name: string, input: unknown): Promise<any> {
    if (this.#failure) throw this.#failure
    return this.task.call(name, input).catch(error => {
      throw this.#fail(error)
    })
  }

  #fail(error: unknown): Error {
    return (this.#failure ??= toWriteFailure(error))
  }
}
