// A chat for the AI SDK (ai-sdk.dev); see docs/guides/ai-sdk.md.
import { generateId, safeValidateUIMessages, type ToolSet, type UIMessage } from 'ai'
import { type AnswerOptions, writeAnswer } from './ai/answer.js'
import { type Content, toMessage } from './ai/chunks.js'
import { addChunks, addMessage, type ChatTx, collections, entriesBack, readAllContent, readContent, readEntries, readTail, state } from './ai/history.js'
import type { Save } from './ai/recorder.js'
import { abandon, acceptResponses, isWaiting, type ToolResponse } from './ai/resume.js'
import { AppError, call, defineSession, type LoginHooks, shape, task } from './index.js'

export type { Answer, ChatRequest, Turn } from './ai/answer.js'

export interface ChatOptions extends LoginHooks<typeof state, typeof collections> {
  /** How many of the latest messages the model gets: 1 to 1,000. The default is 50. */
  history?: number
  /** The tools, if one of them has `toModelOutput`. */
  tools?: ToolSet
  /** The time limit of an answer, or of its rest after a crash. The default is ten minutes. */
  timeoutMs?: number
}

/** An edit looks for its message among so many. */
const searchMax = 4000

/**
 * Declares a session type that holds one chat. `respond` returns the result of `streamText`. It runs for each request of a page, and
 * again after a crash. By default the user ada may open and use the chats `TYPE:ada:…`, which never expire.
 */
export function defineChat(respond: AnswerOptions['respond'], { history = 50, tools, timeoutMs, ...logins }: ChatOptions = {}) {
  if (!(Number.isInteger(history) && history >= 1 && history <= 1000)) throw new RangeError('history is a number of messages, from 1 to 1000')
  return defineSession({
    state,
    collections,
    topics: { changed: shape() },
    inputs: { answer: shape<string>() },
    authorizeOpen: logins.authorizeOpen ?? (({ id, user }) => id.slice(id.indexOf(':') + 1).startsWith(`${user}:`) && { ttlSeconds: 'never' }),
    authorize: logins.authorize ?? (({ user, opener }) => user === opener && 'close'),
    calls: {
      send,
      respond: respondToTools,
      stop,
      save: call((tx, { at, chunks, started }: Save) => {
        if (at !== tx.state.length) throw new Error('an earlier part of the answer was not saved')
        addChunks(tx, chunks)
        if (started) tx.state.started.push(started)
        tx.push('changed')
      }, { internal: true }),
    },
    queries: {
      title: view => view.state.title,
      /** Lists up to 1,000 messages that end with the number `last`, or with the last message. */
      entries: async (view, { last = view.state.last, limit }: { last?: number; limit: number }) => readEntries(view, last, Math.min(limit, 1000)),
      async content(view, { number, from }: { number: number; from: number }): Promise<Content> {
        const { items, more } = await readContent(view, number, from), isLast = number === view.state.last
        const running = isLast && view.task('answer') !== undefined, error = isLast ? view.state.error : null
        // A reply has room for the end of the output only beside a small page.
        if (more || running && JSON.stringify(items).length > 200 << 10) return { items, more: true, running, error }
        return { items: running ? [...items, ...await readTail(view.output('answer'), from + items.length)] : items, more, running, error }
      },
    },
    tasks: {
      answer: task((t, identity) => writeAnswer(t, identity, { respond, history, tools }), {
        timeoutMs,
        done: (tx, { result, error }) => endAnswer(tx, error ? 'The answer has failed.' : result, false),
      }),
    },
  })
}

export type ChatSession = ReturnType<typeof defineChat>

/** Adds a user's message, and returns the number of its answer. With `replaces`, the message with its id and all later ones end first. */
async function send(tx: ChatTx, { message, replaces, body }: { message: UIMessage; replaces?: boolean; body?: unknown }): Promise<number> {
  await checkMessage(message)
  if (replaces) await stop(tx)
  if (tx.task('answer')) throw new AppError('answer_running', 'the last message is still being answered: wait, or stop the answer')
  if (tx.state.open.length > 0) abandonTools(tx)
  if (replaces) tx.state.last = await findMessageBefore(tx, message.id) ?? tx.state.last
  if (tx.state.last === 0) tx.state.title = [...message.parts.find(part => part.type === 'text')?.text.slice(0, 160) ?? ''].slice(0, 80).join('')
  addMessage(tx, message.id, 'user', message)
  const messageId = generateId()
  addMessage(tx, messageId, 'assistant', { type: 'start', messageId })
  tx.state.body = body ?? null
  return startAnswer(tx)
}

async function checkMessage(message: UIMessage): Promise<void> {
  const refuse = (why: string) => { throw new AppError('bad_payload', `invalid message: ${why}`) }
  if (message?.role !== 'user' || !(message.id?.length <= 256)) refuse('it needs the role user, and an id of up to 256 characters')
  if (!(await safeValidateUIMessages({ messages: [message] })).success) refuse('its parts are not those of a UIMessage')
  if (message.parts.some(part => part.type === 'file' && !URL.canParse(part.url))) refuse('a file needs an absolute URL, or a data URL')
}

async function findMessageBefore(tx: ChatTx, id: string): Promise<number | undefined> {
  let searched = 0
  for await (const entry of entriesBack(tx, tx.state.last, 100)) {
    if (entry.id === id && entry.role === 'user') return entry.prev
    if (++searched === searchMax) throw new AppError('too_old', `only the latest ${searchMax} messages can be changed`)
  }
}

/**
 * Adds approvals and results of tools to the answer `id`, which goes on once it has all. It returns the answer's number. `seen` is the number of
 * its chunks that the page has. If there are more, another tab has responded first.
 */
async function respondToTools(tx: ChatTx, { id, seen, responses, body }: { id: string; seen: number; responses: ToolResponse[]; body?: unknown }): Promise<number> {
  const { last, length } = tx.state, entry = await tx.messages.get(last)
  if (entry?.id !== id) throw new AppError('not_last', 'only the last answer can go on')
  if (tx.task('answer')) return last
  const content = await readAllContent(tx, last), chunks = acceptResponses(await toMessage(entry, content), Array.isArray(responses) ? responses : [])
  if (chunks.length === 0 && seen < length) return last
  if (chunks.length === 0) throw new AppError('not_waiting', 'the answer waits for none of these responses')
  if (body !== undefined) tx.state.body = body
  addChunks(tx, chunks)
  if (!isWaiting(await toMessage(entry, [...content, ...chunks]))) return startAnswer(tx)
  addChunks(tx, [{ type: 'finish' }])
  tx.push('changed')
  return last
}

function startAnswer(tx: ChatTx): number {
  tx.state.started = []
  tx.state.error = null
  tx.startTask('answer', tx.identity)
  tx.push('changed')
  return tx.state.last
}

async function stop(tx: ChatTx): Promise<void> {
  if (tx.cancelTask('answer')) await endAnswer(tx, null, true)
}

/**
 * Keeps what the task has emitted and not saved. Each answer that is not running ends with the chunk `finish`. Only a step that has
 * ended regularly leaves tool calls open, because a page could give any result to those of the app's tools.
 */
async function endAnswer(tx: ChatTx, error: string | null, isStopped: boolean): Promise<void> {
  const { last, length } = tx.state, tail = await readTail(tx.output('answer'), length)
  const [lastChunk] = tail.length > 0 ? tail.slice(-1) : (await readContent(tx, last, length - 1)).items
  addChunks(tx, tail)
  const isRegular = !isStopped && error === null && ['stop', 'tool-calls'].includes(lastChunk?.finishReason)
  if (lastChunk?.type !== 'finish' || !isRegular && tx.state.open.length > 0) abandonTools(tx)
  tx.state.error = error
  tx.push('changed')
}

/** Ends the open tool calls of the last answer, and then that answer. */
function abandonTools(tx: ChatTx): void {
  addChunks(tx, [...tx.state.open.map(id => abandon(id, tx.state.started)), { type: 'finish' }])
}
