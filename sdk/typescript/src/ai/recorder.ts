import type { UIMessageChunk } from 'ai'
import type { TaskContext } from '../index.js'
import { joinDeltas, type Progress } from './chunks.js'

/** The least time between two outputs. */
const emitEveryMs = 100
/** Chunks are saved once their JSON is so long. So a page that comes late needs only a short end of the output. */
const unsavedMaxLength = 32 << 10
/** A chunk, and the rest of a call around it, fit a value. */
const chunkMaxBytes = 1000 << 10

/** The input of the call `save`. */
export interface Save { at: number; chunks: UIMessageChunk[]; started?: string }

/**
 * Makes the chunks of an answer durable, in order. Small chunks are outputs first, which reach the pages as pushes, and are saved to the
 * history later. Large chunks and the results of tools are only saved, so that they are in the log once.
 */
export class Recorder {
  #saved: number
  #emitted: UIMessageChunk[] = []
  #waiting: UIMessageChunk[] = []
  #unsavedLength = 0
  #timer: ReturnType<typeof setTimeout> | undefined
  #emittedAt = -Infinity
  #failure: { error: unknown } | undefined

  /** `saved` is the number of chunks that the message `number` has in the history. */
  constructor(private readonly task: Pick<TaskContext, 'emit' | 'call'>, private readonly number: number, saved: number) { this.#saved = saved }

  /** Saves the chunks that an earlier attempt has emitted. They keep their indexes, because pages have them. */
  adopt(chunks: readonly UIMessageChunk[]): Promise<void> {
    this.#emitted.push(...chunks)
    return this.save()
  }

  async add(given: UIMessageChunk): Promise<void> {
    if (this.#failure) throw this.#failure.error
    const text = JSON.stringify(given), chunk: UIMessageChunk = JSON.parse(text) // as it would reach a page over HTTP
    if (Buffer.byteLength(text) > chunkMaxBytes) return this.add(tooLarge(chunk))
    if (text.length > unsavedMaxLength) await this.save()
    this.#waiting.push(chunk)
    this.#unsavedLength += text.length
    if (this.#unsavedLength > unsavedMaxLength || chunk.type.startsWith('tool-output-')) return this.save()
    this.#timer ??= setTimeout(() => this.#emit(), Math.max(0, this.#emittedAt + emitEveryMs - performance.now()))
  }

  /** Resolves when all chunks are in the history. `started` is the id of a tool call that is about to run. */
  async save(started?: string): Promise<void> {
    const save: Save = { at: this.#saved, chunks: [...this.#emitted, ...this.#takeWaiting()], started }
    this.#saved += save.chunks.length
    this.#emitted = []
    this.#unsavedLength = 0
    if (save.chunks.length > 0 || started) await this.task.call('save', save).catch(error => { throw this.#fail(error) })
  }

  /** Sends nothing more. */
  end(): void { this.#takeWaiting() }

  #emit(): void {
    const progress: Progress = { number: this.number, at: this.#saved + this.#emitted.length, chunks: this.#takeWaiting() }
    this.#emitted.push(...progress.chunks)
    this.#emittedAt = performance.now()
    if (!this.#failure) this.task.emit(progress).catch(error => this.#fail(error))
  }

  #takeWaiting(): UIMessageChunk[] {
    clearTimeout(this.#timer)
    this.#timer = undefined
    return joinDeltas(this.#waiting.splice(0))
  }

  #fail(error: unknown): unknown { return (this.#failure ??= { error }).error }
}

function tooLarge(chunk: UIMessageChunk): UIMessageChunk {
  const errorText = `the result exceeds ${chunkMaxBytes} bytes: store it elsewhere, and return a reference`
  if (chunk.type === 'tool-output-available') return { type: 'tool-output-error', toolCallId: chunk.toolCallId, errorText }
  throw new RangeError(`a chunk of the type ${chunk.type} exceeds ${chunkMaxBytes} bytes`)
}
