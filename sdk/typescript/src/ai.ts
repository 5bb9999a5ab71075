// A chat for the AI SDK (ai-sdk.dev); see docs/guides/ai-sdk.md, and ai/DESIGN.md.
import type { StopCondition, ToolSet } from 'ai'
import type { Handler } from './adapter.js'
import { isWaiting } from './ai/calls.js'
import type { Piece } from './ai/files.js'
import { deferEnd, endAnswer, serveQueueUnlessWaiting } from './ai/session/answers.js'
import { type AnswerEnd, type EndHook, Ends } from './ai/session/ends.js'
import { addPiece, discardFiles } from './ai/session/files.js'
import { queries } from './ai/session/queries.js'
import { Requests, type UserRequest } from './ai/session/requests.js'
import { type ChatTx, collections, state } from './ai/session/schema.js'
import { planSweep, sweep } from './ai/session/sweep.js'
import { append, save, saveUsage } from './ai/session/writes.js'
import { type AnswerTask, type Respond, writeAnswer } from './ai/task/answer.js'
import { errorTextOf } from './ai/task/failures.js'
import {
  call,
  type Collection,
  defineSession,
  type FailedWork,
  type AuthorizationHooks,
  type MigrationTx,
  type SessionType,
  shape,
  task,
  type Tx,
  type View,
} from './index.js'

export type { AnswerEnd } from './ai/session/ends.js'
export type { UserRequest } from './ai/session/requests.js'
export type { Answer, ChatRequest, Turn } from './ai/task/answer.js'
export { idempotencyKeyOf } from './ai/task/step-calls.js'
export { type ChatHandle, exportChat, importChat } from './ai/transfer.js'

/** The state that your own handlers see in a chat session: your fields `S`, and the chat's title. */
export type ChatState<S> = S & { title: string }

export interface ChatOptions<S, C, Calls, Queries> extends AuthorizationHooks<ChatState<NoInfer<S>>, NoInfer<C>> {
  /**
   * The condition that ends the model's loop of tool calls, as in `streamText`. The condition also sees the steps that
   * ran before a crash.
   */
  stopWhen?: StopCondition<any, any> | StopCondition<any, any>[]
  /** How many of the latest messages the model gets: 1 to 1,000. The default is 50. */
  history?: number
  /**
   * The tools that the model may call. Set this option only if a tool defines `toModelOutput`, which is needed to
   * convert the tool's stored results into input for the model.
   */
  tools?: ToolSet
  /**
   * How long an answer may run without finishing or getting a tool's result, before it fails. Time that the answer
   * waits for free memory in the app counts too. The default is ten minutes.
   */
  timeoutMs?: number
  /** How long a chat lives after its last use, as in `defineSession`. The default is 'never'. */
  ttlSeconds?: number | 'never'
  /** Your own fields, collections and handlers, as in `defineSession`. */
  state?: S
  stateVersion?: number
  collections?: C
  onCreate?: (tx: Tx<ChatState<NoInfer<S>>, NoInfer<C>>) => unknown
  migrate?: (tx: MigrationTx<NoInfer<C>>, from: number) => unknown
  calls?: Calls & Record<string, Handler<Tx<ChatState<NoInfer<S>>, NoInfer<C>>, any, any>>
  queries?: Queries & Record<string, Handler<View<ChatState<NoInfer<S>>, NoInfer<C>>, any, any>>
  alarms?: Record<string, (tx: Tx<ChatState<NoInfer<S>>, NoInfer<C>>, input: any, alarm: { key: string }) => unknown>
  /**
   * Runs when one of your alarms has failed and will not be retried, or when a message that your handlers sent to
   * another session could not be delivered or was refused.
   */
  onFailure?: (tx: Tx<ChatState<NoInfer<S>>, NoInfer<C>>, failure: FailedWork) => unknown
  /**
   * Runs for each request of a user, such as to submit a message, in the same transaction and after the chat has
   * applied the request. Throw an AppError to refuse the request and undo its changes. It does not run for `stop`,
   * `startAnswer` or an import.
   */
  onRequest?: (tx: Tx<ChatState<NoInfer<S>>, NoInfer<C>>, request: UserRequest) => unknown
  /**
   * Runs whenever the model stops writing an answer, in the transaction that records the answer's end. The hook's
   * changes are committed once, before the next message leaves the queue. If the hook throws, the user's request or the
   * answer fails, and after a failed answer the chat keeps the hook as failed work. The call `destroy` stops a running
   * answer and runs the hook, but a back end's `session.destroy()` does not.
   */
  onAnswerEnd?: (tx: Tx<ChatState<NoInfer<S>>, NoInfer<C>>, end: AnswerEnd) => unknown
}

/**
 * How much longer the node's timeout for the answer task is than the chat's `timeoutMs`. The chat's timeout must fire
 * first, because the node would retry the slow model call, which costs money again.
 */
const timeoutMarginMs = 30_000

function callsOf(requests: Requests) {
  return {
    submit: requests.submit.bind(requests),
    regenerate: requests.regenerate.bind(requests),
    continue: requests.continue.bind(requests),
    respond: requests.respond.bind(requests),
    stop: requests.stop.bind(requests),
    remove: requests.remove.bind(requests),
    clear: requests.clear.bind(requests),
    destroy: call(requests.destroy.bind(requests), { permission: 'close' }),
    async upload(tx: ChatTx, piece: Piece) {
      await addPiece(tx, piece)
      if (piece.index === 0) await planSweep(tx)
    },
    async discard(tx: ChatTx, ids: string[]) {
      await discardFiles(tx, ids)
      await sweep(tx)
    },
    startAnswer: call(requests.startAnswer.bind(requests), { internal: true }),
    save: call(save, { internal: true }),
    saveUsage: call(saveUsage, { internal: true }),
    append: call(append, { internal: true }),
  }
}

/**
 * The session type of a chat, for `client.session`. The type parameters describe your own state, collections, calls and
 * queries.
 */
export type ChatSession<S = {}, C = {}, Calls = {}, Queries = {}> = SessionType<{
  state: typeof state & S
  collections: typeof collections & C
  calls: ReturnType<typeof callsOf> & Calls
  queries: typeof queries & Queries
  topics: Record<string, any>
  tasks: 'answer'
  signals: {}
  presence: any
  memory: undefined
  streams: {}
}>

/**
 * Declares a session type that holds one chat. `respond` returns the result of `streamText`. It runs whenever a client
 * asks for an answer, and again after a crash. `defineChat` throws a TypeError if one of your fields, collections or
 * handlers has a name that the chat needs.
 *
 * By default only the user ada may open the chats `TYPE:ada:NAME`. Her name is percent-encoded, and NAME may contain
 * colons. A chat's one user is its opener, or without an opener the user in its id. If you pass `authorizeOpen`, the id
 * does not count, so pass `authorize` too for chats without an opener. That user has the permission `close`, which
 * `destroy` needs. The permission `call` allows all changes of the messages.
 *
 * Each file is stored once, in the chat's session, for those who may read the chat. Browsers get data URLs, with the
 * type `application/octet-stream` for a file that could run, such as an SVG.
 */
export function defineChat<S extends object = {}, C extends Record<string, Collection> = {}, Calls = {}, Queries = {}>(
  respond: Respond<ChatState<NoInfer<S>>>,
  options: ChatOptions<S, C, Calls, Queries> = {},
): ChatSession<S, C, Calls, Queries> {
  const {
    stopWhen,
    history = 50,
    tools,
    timeoutMs = 600_000,
    ttlSeconds = 'never',
    onRequest,
    onAnswerEnd,
    onFailure,
    ...own
  } = options as ChatOptions<any, any, any, any>
  if (!(Number.isInteger(history) && history >= 1 && history <= 1000))
    throw new RangeError('history is a number of messages, from 1 to 1000')
  if (!(timeoutMs > 0 && timeoutMs <= 86_400_000))
    throw new RangeError('timeoutMs is a number of milliseconds, up to a day')
  const unknown = Object.keys(own).find(
    key =>
      !/^(authorize|authorizeOpen|state|stateVersion|onCreate|migrate|collections|calls|queries|alarms)$/.test(key),
  )
  if (unknown) throw new TypeError(`a chat has no option "${unknown}"`)
  const ends = new Ends(onAnswerEnd as EndHook | undefined)
  const calls = callsOf(new Requests(onRequest as any, ends))
  const alarms = {
    sweep: runSweep,
    answerEnd: (tx: ChatTx, _: unknown, { key }: { key: string }) => ends.reportPostponed(tx, key),
  }
  const answerOptions = { respond, stopWhen: [stopWhen ?? []].flat(), history, tools, timeoutMs }
  // A chat belongs to the user who created it, or else to the user named in its id. The id is ignored if the app has
  // its own `authorizeOpen`, because that app's ids need not contain a user name.
  const ownerOf = (id: string, opener: string) => opener || (own.authorizeOpen ? undefined : userOf(id))

  return defineSession({
    ...own,
    ttlSeconds,
    state: merge('field', state, own.state),
    collections: merge('collection', collections, own.collections),
    calls: merge('call', calls, own.calls),
    queries: merge('query', queries, own.queries),
    authorizeOpen: own.authorizeOpen ?? (({ id, user }) => user === userOf(id)),
    authorize: own.authorize ?? (({ id, user, opener }) => user === ownerOf(id, opener) && 'close'),
    inputs: { answer: shape<string>() },
    alarms: merge('alarm', alarms, own.alarms),
    tasks: {
      answer: task((t: AnswerTask, identity: string) => writeAnswer(t, identity, answerOptions), {
        timeoutMs: timeoutMs + timeoutMarginMs,
        attempts: 5, // a person waits for the answer
        doneAttempts: 5,
        async done(tx: ChatTx, { result, error }) {
          await endAnswer(tx, error ? errorTextOf(error) : result)
          await ends.report(tx, outcomeOf(tx))
          await serveQueueUnlessWaiting(tx)
          tx.push('changed')
        },
      }),
    },
    // The answer task's `done` handler fails if the chat is full, or if `onAnswerEnd` throws. That failure is handled
    // here, because an unhandled one would stay in the session and block all further answers.
    async onFailure(tx: ChatTx, failure: FailedWork) {
      if (failure.kind === 'task') {
        deferEnd(tx)
        tx.state.error = errorTextOf(failure.error)
        await ends.reportLater(tx, 'failed')
        tx.push('changed')
      } else if (onFailure && !(failure.kind === 'alarm' && Object.hasOwn(alarms, failure.name))) {
        return onFailure(tx as any, failure)
      } else {
        throw new Error(`${failure.name} has failed: ${failure.error.message}`)
      }
    },
  } as any) as any
}

/** Returns the USER of an id `TYPE:USER:NAME`. USER is percent-encoded, so it has no colon, and no id names two users. */
function userOf(id: string): string | undefined {
  const [, user, name] = id.split(':')
  try {
    return user && name !== undefined ? decodeURIComponent(user) : undefined
  } catch {
    return undefined // the encoding is malformed
  }
}

async function runSweep(tx: ChatTx): Promise<void> {
  const waiting = tx.state.queue.length
  await serveQueueUnlessWaiting(tx)
  if (tx.state.queue.length < waiting) tx.push('changed')
  await sweep(tx)
}

/**
 * Returns how an answer has ended, given that nobody cancelled it: it has failed, waits for a response to a tool call,
 * or is finished.
 */
function outcomeOf({ state }: ChatTx): AnswerEnd['outcome'] {
  if (state.error !== null) return 'failed'
  return state.openCalls.some(isWaiting) ? 'waiting' : 'finished'
}

function merge<T extends object>(noun: string, builtIn: T, own: object = {}): T {
  const taken = Object.keys(own).find(name => name in builtIn)
  if (taken) throw new TypeError(`a chat has its own ${noun} "${taken}": rename yours`)
  return { ...builtIn, ...own }
}
