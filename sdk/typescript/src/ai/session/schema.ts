// What a chat stores; see ../DESIGN.md.
import type { LanguageModelUsage, UIMessage } from 'ai'
import type { AccessMark } from '../../adapter.js'
import { list, map, type Readers, type Tx, type View } from '../../index.js'
import type { OpenCall } from '../calls.js'
import type { Entry } from '../chunks.js'
import type { HasFiles } from '../files.js'
import type { AnswerEnd } from './ends.js'

/** A message that refers to a file: its number if it is in the history, or its id if it is queued. */
export type Owner = number | string

export interface FileRecord {
  size: number
  /** How many pieces of the file are stored so far. Each piece but the last has `pieceBytes` bytes. */
  pieces: number
  owners: Owner[]
}

/** A user's message, with the sender and the request body that are needed to answer it. */
export interface Submission {
  message: UIMessage & HasFiles
  identity: string
  body: unknown
  /**
   * Whether the model should answer the message. False for all but the last of several messages that are sent together.
   */
  needsAnswer: boolean
}

/**
 * The token usage of one model response. `step` counts a task's steps from 0. A retried step has the same number again.
 */
export interface StepUsage {
  step: number
  usage: LanguageModelUsage
}

export const collections = {
  /** The metadata of the messages. Each links to its predecessor by `prev`, which skips removed messages. */
  messages: list<Omit<Entry, 'number'>>(),
  /**
   * The content of the messages. Each value is a batch of an answer's chunks, or holds a single UIMessage. Its key is
   * `NUMBER:END`: the message's number, and the index just after the batch's last item.
   */
  content: map<any[]>(),
  queued: map<Submission & { access: AccessMark | undefined }>(),
  fileRecords: map<FileRecord>(),
  filePieces: map.ofBytes(),
  /** The files that no message refers to, each with the time from which it may be deleted, in Unix milliseconds. */
  looseFiles: map<number>(),
}

export const state = {
  /** The chat's title: the beginning of the first user message, unless a handler has changed it. */
  title: '',
  /** The number of the message from which the title was taken. */
  titleFrom: 0,
  /** `last` is the number of the chat's last message, or 0 if the chat is empty. `length` counts that message's stored chunks. */
  last: 0,
  length: 0,
  /** The tool calls of the last message that have no result. */
  openCalls: [] as readonly OpenCall[],
  /**
   * How many chunks the last answer had when it last resumed, after a tool response or a request to continue. 0 if it
   * never resumed. A page that has fewer chunks counts as out of date.
   */
  resumedAt: 0,
  /**
   * Marks an answer that ended without storing its final chunks, as when the chat's storage was full. The value is the
   * answer's message number and chunk count, as in '7:42', or '' for none. That answer's open tool calls must neither
   * run nor accept a response.
   */
  unstoredEndAt: '',
  /** The identity of the user who last requested an answer, and the `body` of that request. */
  asker: '',
  body: null as unknown,
  error: null as string | null,
  /** The token usage of the model responses that have not been reported to `onAnswerEnd` yet. */
  stepUsages: [] as StepUsage[],
  /** The ends that wait for the alarm `answerEnd`, by its key. They are not its input, because `destroy` must find them. */
  postponedEnds: {} as Record<string, AnswerEnd>,
  /** The user messages that are queued behind the current answer. Their content is in the collection `queued`. */
  queue: [] as { id: string; identity: string; bytes: number }[],
  /** The ranges of removed messages whose content has yet to be deleted. They include both ends. */
  removed: [] as [from: number, to: number][],
  /** Grows whenever messages are removed. A page that sees a new value checks which of its loaded messages still exist. */
  removals: 0,
}

export type ChatTx = Tx<typeof state, typeof collections>
export type ChatView = View<typeof state, typeof collections>
export type ChatReaders = Readers<typeof collections>
