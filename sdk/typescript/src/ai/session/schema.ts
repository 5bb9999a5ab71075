// What a chat stores; see ../DESIGN.md.
import type { LanguageModelUsage, UIMessage } from 'ai'
import type { AccessMark } from '../../adapter.js'
import { list, map, type Readers, type Tx, type View } from '../../index.js'
import type { OpenCall } from '../calls.js'
import type { Entry } from '../chunks.js'
import type { HasFiles } from '../files.js'

/** What has a file: the number of a message, or the id of one in the queue. */
export type Owner = number | string

export interface FileRecord {
  size: number
  /** The number of pieces that are stored. */
  pieces: number
  owners: Owner[]
}

/** A user's message with what its answer needs. */
export interface Submission {
  message: UIMessage & HasFiles
  identity: string
  body: unknown
  /** It is false for a message that only goes ahead of another. */
  needsAnswer: boolean
}

/** What one response of the model has used. `step` counts the steps of a task from 0, and repeats if a step is written again. */
export interface StepUsage {
  step: number
  usage: LanguageModelUsage
}

export const collections = {
  /** The messages form a chain in this list, by `prev`. */
  messages: list<Omit<Entry, 'number'>>(),
  /** Has the content of each message in pieces. A key has the message's number, and the index at which the piece ends. */
  content: map<any[]>(),
  queued: map<Submission & { access: AccessMark | undefined }>(),
  fileRecords: map<FileRecord>(),
  filePieces: map.ofBytes(),
  /** Has the files without an owner, each with the Unix time in milliseconds from which it may be deleted. */
  looseFiles: map<number>(),
}

export const state = {
  /** The beginning of the first message, unless a handler has changed it. */
  title: '',
  /** The number of the message that has given the title. */
  titleFrom: 0,
  /** The number of the last message, and how many chunks of it are in `content`. */
  last: 0,
  length: 0,
  /** The tool calls of the last message that have no result. */
  openCalls: [] as readonly OpenCall[],
  /** The number of chunks that the last answer had when it last went on, after responses or to continue. */
  resumedAt: 0,
  /** The `last` and `length` of an answer that has ended without storing its end. Its open calls must neither run nor get a response. */
  unstoredEndAt: '',
  /** Who has made the last request for an answer, and its `body`. */
  asker: '',
  body: null as unknown,
  error: null as string | null,
  /** The responses of the model that no end of an answer has reported yet. */
  stepUsages: [] as StepUsage[],
  /** The messages that wait for their turn. */
  queue: [] as { id: string; identity: string; bytes: number }[],
  /** The ranges of removed messages whose content has yet to be deleted. They include both ends. */
  removed: [] as [from: number, to: number][],
  /** Counts removals, so that pages notice them. */
  removals: 0,
}

export type ChatTx = Tx<typeof state, typeof collections>
export type ChatView = View<typeof state, typeof collections>
export type ChatReaders = Readers<typeof collections>
