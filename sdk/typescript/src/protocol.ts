// The messages that a node sends; see sdk/PROTOCOL.md.
import type { AccessMark } from './access.js'
import { InvalidValueError } from './refusals.js'
import type { StreamEnd } from './streams/types.js'

export const subprotocol = 'baton-app.1'
export const maxMessageBytes = 8 << 20
/**
 * The size limit of a message from the node. It is higher than the limit for the app's own messages, because one reply
 * may carry the results of all workflow steps that a task runs in parallel.
 */
export const maxReceivedBytes = 20 << 20

export interface Failure {
  code: string
  message: string
  permanent?: boolean
  /** The codes of the refusals by Baton that this error is or wraps. */
  causes?: string[]
}

export interface TaskEntry {
  name: string
  key?: string
  attempts?: number
  outputs?: number
  checkpoint?: unknown
}

export interface StreamEntry {
  id: string
  name: string
  member: string
  tab: string
  data?: unknown
  sent?: number
  end?: StreamEnd
}

interface Work {
  id: number
  session: string
  name: string
  input?: unknown
  null_input?: boolean
  key?: string
  identity?: string
  epoch?: string
  request?: string
  traceparent?: string
}

/**
 * Returns the input of a handler or task, or undefined if there is none, so that default parameters apply. The protocol
 * sends a missing input as null, and marks a real null with `null_input`.
 */
export function inputOf(work: Pick<Work, 'input' | 'null_input'>): unknown {
  return work.input ?? (work.null_input ? null : undefined)
}

export interface RunMessage extends Work {
  type: 'run'
  /** Set for a shared query, which gets nothing about its caller. */
  shared?: boolean
  /**
   * The total size of the session's lists and maps. It is sent only if the session type declares `memory`, to estimate
   * that object's size.
   */
  item_bytes?: number
  kind:
    | 'call'
    | 'query'
    | 'alarm'
    | 'task_result'
    | 'failure'
    | 'create'
    | 'join'
    | 'leave'
    | 'expiry'
    | 'migrate'
    | 'load'
    | 'save'
    | 'authorize'
    | 'authorize_open'
    | 'stream_open'
    | 'stream_message'
    | 'stream_end'
    | 'stream_close'
  opener?: string
  /** The claims of the user's token, as the text of a JSON object. */
  claims?: string
  member?: string
  tab?: string
  members?: string[]
  sender?: string
  to?: string
  error?: Failure
  task?: { result?: unknown; error?: Failure }
  version: string
  next?: string
  state?: Record<string, unknown>
  tasks?: TaskEntry[]
  lists?: Record<string, number>
  /**
   * The stream for which a stream hook runs. `format` is the format of the client's message, and is absent for JSON.
   */
  stream?: StreamEntry
  format?: 'text' | 'bytes'
  /** The session's open streams. */
  streams?: StreamEntry[]
  /**
   * Identifies the user towards whose rate limit this handler run counts. The app reports the run's processing time to
   * the node under this number.
   */
  account?: number
  isolate?: boolean
}

export interface TaskMessage extends Work {
  type: 'task'
  attempt: number
  checkpoint?: unknown
  suspect?: boolean
  isolate?: boolean
  /**
   * The recorded outcomes of the task's steps and waits, under the keys `step:NAME` and `wait:NAME`. If there are many,
   * only the first ones are included, and the app asks for the others when the task reaches them.
   */
  finished?: Record<string, JournalEntry>
  /** The names of the steps and waits that earlier attempts have reached. */
  reached?: string[]
}

/**
 * The recorded outcome of a workflow's step or wait. `order` is the entry's position among the task's recorded steps
 * and waits, counted from 1. The node omits `order` when it confirms a step that the current attempt has just run.
 */
export interface JournalEntry {
  order?: number
  value?: unknown
  error?: { code: string; message: string }
  timeout?: true
  pending?: true
}

/**
 * The node's reply when a task begins or ends a workflow step or wait. `finished` has the outcomes that are already
 * recorded. `run` lists the steps that the app must still execute, each with its idempotency key.
 */
export interface StepsReply {
  finished: Record<string, JournalEntry>
  run?: Record<string, string>
}

/**
 * Fields that a task adds to its next message to the node. `replayed` lists the workflow steps and waits whose recorded
 * outcomes the task has reused since its last message. `overlap` reports a mistake in the task: it began the second
 * step or wait before the first had ended.
 */
export interface StepNotes {
  replayed?: string[]
  overlap?: [first: string, second: string]
}

export interface RoomMessage {
  type: 'room'
  id: number
  session: string
  epoch: string
}

export interface FreeMessage {
  type: 'free'
  session: string
  epoch: string
  reason: 'ended' | 'released' | 'replaced'
}

interface RoomMember {
  id: string
  identity: string
  tab: string
}
export interface RoomSignal {
  name: string
  value: unknown
  from: RoomMember
  account?: number
}
export interface RoomUpdate {
  type: 'update'
  id: number
  members?: RoomMember[]
  version?: string
  signals?: RoomSignal[]
  mark?: number
  stop?: boolean
}

export interface NodesMessage {
  type: 'nodes'
  self: string
  cluster: string
  epoch?: string
  nodes?: { name: string; url: string }[]
}

/** The data that an app requests from the node with a `read` message. */
export interface Selection {
  list?: string
  map?: string
  output?: { name: string; key: string }
  steps?: { name: string; key: string }
  state?: true
  access?: { user: string; since: AccessMark | undefined }
  bytes?: true
  number?: number
  key?: string
  prefix?: string | undefined
  after?: number | string | undefined
  before?: number | undefined
  reverse?: true | undefined
  limit?: number
  /** Further reads, which travel in the same message. */
  also?: Selection[]
}

export interface PageItem {
  number?: number
  key?: string
  value?: unknown
  bytes?: string
}
export interface Page {
  items?: PageItem[]
  more?: boolean
  count?: number
  last?: number
  state?: Record<string, unknown>
  access?: AccessMark
  ended?: boolean
  /** The pages for the first of `Selection.also`. A node of 0.7 sends no such field. */
  also?: Page[]
}

export type NodeMessage =
  | RunMessage
  | TaskMessage
  | NodesMessage
  | RoomMessage
  | RoomUpdate
  | FreeMessage
  | { type: 'reply'; id: number; reply?: unknown; error?: Failure; own_error?: boolean }
  | { type: 'cancel'; id: number }
  | { type: 'ack'; id: number; error?: Failure }
  | ({ type: 'page'; id: number } & Page)
  | { type: 'drained' }
  | { type: 'error'; code: string; message: string }

const namePattern = /^[A-Za-z0-9_.-]{1,64}$/

/**
 * Throws a TypeError unless `name` is valid for a session type, a handler, a topic or an error code. `noun` says which
 * of these it is, for the error message.
 */
export function checkName(noun: string, name: string): void {
  if (typeof name !== 'string' || !namePattern.test(name)) {
    throw new InvalidValueError(`invalid ${noun} ${JSON.stringify(name)}: use 1 to 64 letters, digits and any of _.-`)
  }
}
