// The messages that a node sends; see docs/reference/app-protocol.md.
import type { AccessMark } from './access.js'
import { InvalidValueError } from './refusals.js'
import type { StreamEnd } from './streams/types.js'

export const subprotocol = 'baton-app.1'
export const maxMessageBytes = 8 << 20
/**
 * The size limit of a message from the node. It exceeds `maxMessageBytes`, because the reply to `steps` has the
 * outcomes of all steps of one `all` call.
 */
export const maxReceivedBytes = 20 << 20

export interface Failure {
  code: string
  message: string
  permanent?: boolean
  /** The codes of the errors that this error wraps. */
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
  /** The size of the session's collections, if its type has memory. */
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
  /** Identifies the user who is charged for this run. The app reports the run's processing time under this number. */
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
   * The recorded outcomes of the task's steps and waits, by key. If there are many, only the first ones are included.
   */
  finished?: Record<string, JournalEntry>
  /** The names of the steps and waits that earlier attempts have reached. */
  reached?: string[]
}

/** The outcome of a step or a wait. A step that has just run has no `order`. */
export interface JournalEntry {
  order?: number
  value?: unknown
  error?: { code: string; message: string }
  timeout?: true
  pending?: true
}

/**
 * The node's reply to the messages `steps`, `step`, `commit` and `wait`. `run` has the idempotency keys of the steps
 * that must run.
 */
export interface StepsReply {
  finished: Record<string, JournalEntry>
  run?: Record<string, string>
}

/**
 * The steps that a task's attempt has replayed, or wrongly overlapped, since its last message to the node. These fields
 * are added to its next message, of any type.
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
}

export type NodeMessage =
  | RunMessage
  | TaskMessage
  | NodesMessage
  | RoomMessage
  | RoomUpdate
  | FreeMessage
  | { type: 'reply'; id: number; reply?: unknown; error?: Failure }
  | { type: 'cancel'; id: number }
  | { type: 'ack'; id: number; error?: Failure }
  | ({ type: 'page'; id: number } & Page)
  | { type: 'drained' }
  | { type: 'error'; code: string; message: string }

const namePattern = /^[A-Za-z0-9_.-]{1,64}$/

/** Throws a TypeError unless `name` is valid for a session type, a handler, a topic or an error code. */
export function checkName(noun: string, name: string): void {
  if (typeof name !== 'string' || !namePattern.test(name)) {
    throw new InvalidValueError(`invalid ${noun} ${JSON.stringify(name)}: use 1 to 64 letters, digits and any of _.-`)
  }
}
