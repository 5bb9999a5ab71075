// An answer (an assistant message) is stored as an append-only sequence of the AI SDK's UI message chunks. This module
// defines those chunks, with the types and fields that Baton adds; see DESIGN.md.
import type { UIMessage, UIMessageChunk } from 'ai'
import type { OpenCall } from './calls.js'
import type { HasFiles } from './files.js'

/** The metadata of a message in the chat's history. The content is stored separately. */
export interface Entry {
  number: number
  id: string
  role: UIMessage['role']
  /** The number of the previous message, or 0 for the first. */
  prev: number
  /**
   * The error text of a failed answer. It is stored here once another message follows, and in the chat's state until
   * then.
   */
  error?: string
  /** The number of chunks of an answer that has an `error`. */
  length?: number
  /** How many times a user has asked the model to extend this answer, with the call `continue`. Undefined means never. */
  continued?: number
  /** The id of the turn's first answer, if this answer has replaced that one. */
  turn?: string
}

/** Returns the id of an answer's turn, which lasts through its retries and regenerations. */
export const turnOf = (answer: Entry): string => answer.turn ?? answer.id

/**
 * One reply of the paginated query `content`, with some of a message's items. The items of an assistant message are its
 * chunks. Any other message has a single item, the UIMessage itself.
 */
export interface Content {
  items: any[]
  /** Whether the message has more items after those in this reply. */
  more: boolean
  /** Whether the message is an answer that is still being written. */
  running: boolean
  /** The error text, if this is the chat's last answer and it has failed. Otherwise null. */
  error: string | null
  isLast: boolean
  /**
   * The message's total number of items, if known. Only set for the chat's last message, while it is not being written.
   */
  length?: number | undefined
  /**
   * True if the reading user requested the last answer, or if that request had no user identity. Only then does the
   * reader's page run the answer's client-side tools.
   */
  isOwn: boolean
}

/**
 * A batch of new chunks that is pushed to pages while an answer is being written. `number` is the answer's message
 * number, `at` is the index of the batch's first chunk in the answer, and `transient` has data parts that are not added
 * to the message.
 */
export interface Progress {
  number: number
  at: number
  chunks: Chunk[]
  transient?: Chunk[]
}

type ChunkOf<Type> = Extract<UIMessageChunk, { type: Type }>

export type CallChunk = ChunkOf<'tool-input-available'> & {
  /**
   * True if the tool has no `execute` function in the app, so that a page must supply the result. Undefined if unknown.
   */
  runsInPage?: boolean | undefined
}

/** With `to`, discards the answer's chunks from that index on. `open` has the tool calls that are then open again. */
type Reset = { type: 'reset-step'; to?: number; open?: readonly OpenCall[] }

/** The input of a tool call before the tool's schema has changed it. */
export type RawInput = HasFiles & { type: 'tool-raw-input'; toolCallId: string; inputSchemaInput: unknown }

export type Chunk = HasFiles &
  (
    | Exclude<UIMessageChunk, { type: 'tool-input-available' | 'reset-step' | 'start' | 'finish' }>
    | CallChunk
    | RawInput
    | Reset
    | (ChunkOf<'start'> & { isRetry?: true })
    /** `undo` takes the end of a failed answer back, for a retry. */
    | (ChunkOf<'finish'> & { isAbort?: true; undo?: Reset })
    /** Is stored just before a tool runs. After this chunk, the tool may have had side effects. */
    | { type: 'tool-execution-start'; toolCallId: string }
    /** A whole message part in one chunk. `importChat` stores an answer as a `start` chunk, one such chunk per part, and `finish`. */
    | { type: 'part'; part: UIMessage['parts'][number] }
  )

/** A chunk with its index in the answer. */
export interface Placed {
  at: number
  chunk: Chunk
}

/** Returns the index from which a `reset-step` chunk discards earlier chunks, or undefined for any other chunk. */
export function rewindOf(chunk: Chunk): number | undefined {
  return chunk.type === 'reset-step' ? chunk.to : undefined
}

/** Returns the chunks that no later `reset-step` has discarded, each with its index. */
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

/**
 * Returns a shorter, equivalent list of chunks. Consecutive deltas of the same message part are concatenated, and of
 * consecutive preliminary results of a tool call, only the last is kept.
 */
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

/** Returns a copy of a value after a round trip through JSON, as in an HTTP request or response of the AI SDK. */
export function throughJSON<T>(value: T): T {
  return value === undefined ? value : JSON.parse(JSON.stringify(value))
}
