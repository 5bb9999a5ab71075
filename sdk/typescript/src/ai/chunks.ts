// An answer is a sequence of the AI SDK's UI message chunks, which only grows. DESIGN.md describes what Baton adds to them.
import type { UIMessage, UIMessageChunk } from 'ai'
import type { HasFiles } from './files.js'

/** What the history keeps of each message, beside its content. */
export interface Entry {
  number: number
  id: string
  role: UIMessage['role']
  /** The number of the message before it, or 0. */
  prev: number
  /** Why an answer has failed. It is set when a further message follows. */
  error?: string
  /** How often the answer was continued. */
  continued?: number
}

/** A part of the content of a message: of the chunks of an answer, or of the one UIMessage of any other role. */
export interface Content {
  items: any[]
  /** Further items are stored. */
  more: boolean
  /** The answer is being written. */
  running: boolean
  /** Why the last answer has ended early. */
  error: string | null
  isLast: boolean
  /** How many items the last message has, if it is not running and that is known. */
  length?: number | undefined
  /** The reader has asked for the last answer, or no user has. */
  isOwn: boolean
}

/** An output of the task that writes an answer: its chunks from the index `at` on, and data parts that are not stored. */
export interface Progress {
  number: number
  at: number
  chunks: Chunk[]
  transient?: Chunk[]
}

type ChunkOf<Type> = Extract<UIMessageChunk, { type: Type }>

export type CallChunk = ChunkOf<'tool-input-available'> & {
  idempotencyKey?: string
  /** The tool has no function in the app. It is undefined if that is not known. */
  runsInPage?: boolean | undefined
}

export type Chunk = HasFiles &
  (
    | Exclude<UIMessageChunk, { type: 'tool-input-available' | 'reset-step' | 'finish' }>
    | CallChunk
    /** With `to`, it takes back the chunks from that index on. */
    | { type: 'reset-step'; to?: number }
    | (ChunkOf<'finish'> & { isAbort?: true })
    /** The tool may have taken effect from here on. */
    | { type: 'tool-execution-start'; toolCallId: string }
    /** A part of an imported answer. These follow its first chunk. */
    | { type: 'part'; part: UIMessage['parts'][number]; idempotencyKey?: string }
  )

/** A chunk with its index in the answer. */
export interface Placed {
  at: number
  chunk: Chunk
}

/** Returns the index from which a chunk takes earlier ones back, if it does. */
export function rewindOf(chunk: Chunk): number | undefined {
  return chunk.type === 'reset-step' ? chunk.to : undefined
}

/** Returns the chunks that no later one has taken back. */
export function liveChunks(chunks: readonly Chunk[]): Placed[] {
  let live: Placed[] = []
  for (const [at, chunk] of chunks.entries()) {
    const to = rewindOf(chunk)
    if (to === undefined) live.push({ at, chunk })
    else live = live.filter(placed => placed.at < to)
  }
  return live
}

/** Reports whether a chunk ends a tool call. */
export function isResult(chunk: Chunk): chunk is Chunk & { toolCallId: string } {
  return /^tool-(output-|input-error)/.test(chunk.type) && !isPreliminary(chunk)
}

export function isPreliminary(chunk: Chunk): boolean {
  return chunk.type === 'tool-output-available' && chunk.preliminary === true
}

/** Returns chunks in which consecutive deltas of one part are joined, and only the last of consecutive preliminary results is left. */
export function joinDeltas(chunks: readonly Chunk[]): Chunk[] {
  const joined: any[] = []
  for (const chunk of chunks as any[]) {
    const last = joined.at(-1)
    const isSamePart =
      chunk.type === last?.type &&
      chunk.id === last.id &&
      chunk.toolCallId === last.toolCallId &&
      !last.providerMetadata
    const field = chunk.type === 'tool-input-delta' ? 'inputTextDelta' : 'delta'
    if (isSamePart && /^(text|reasoning|tool-input)-delta$/.test(chunk.type))
      joined[joined.length - 1] = { ...chunk, [field]: last[field] + chunk[field] }
    else if (isSamePart && isPreliminary(last) && isPreliminary(chunk)) joined[joined.length - 1] = chunk
    else joined.push(chunk)
  }
  return joined
}

/** Returns a value as it would come out of a request or a response of the AI SDK. */
export function throughJSON<T>(value: T): T {
  return value === undefined ? value : JSON.parse(JSON.stringify(value))
}
