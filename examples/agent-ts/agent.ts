import { AppError, call, defineSession, list, type ListReader, query, shape, task, type Tx, type View } from 'baton-sdk'
import { z } from 'zod'

export interface ToolCall { id: string; type: 'function'; function: { name: string; arguments: string } }

export type Message =
  | { role: 'user'; content: string }
  | { role: 'assistant'; content: string; tool_calls?: ToolCall[] }
  | { role: 'tool'; content: string; tool_call_id: string }

/**
 * Yields the tokens of the next message, and then its tool call, if any. `draft` is the beginning of the
 * message from an earlier attempt, which the model continues.
 */
export type Model = (messages: Message[], draft: string, signal: AbortSignal) => AsyncIterable<string | ToolCall>

export type Mailer = (email: string, idempotencyKey: string) => Promise<void>

type Status = 'idle' | 'answering' | 'approval' | 'sending'

interface Chat { status: Status }

// A turn appends to the list, so its cost does not depend on the length of the chat.
const collections = { messages: list<Message>() }
type ChatTx = Tx<Chat, typeof collections>

// The most messages that the model gets, and that a page gets at once.
const maxRecent = 20

// The number of tokens between checkpoints, and so the most that a crash discards.
const checkpointEvery = 20

/** A session is one chat. It pushes its status as `changed`, and tokens as outputs of the task `answer`. */
export function defineChat(model: Model, mail: Mailer) {
  return defineSession({
    state: { status: 'idle' } as Chat,
    collections,
    inputs: { send: shape<string>() },
    calls: {
      ask: call(z.string().min(1), (tx, content) => {
        expectStatus(tx, 'idle')
        return step(tx, 'answering', { role: 'user', content })
      }),
      // Approves or declines the email in the last message.
      decide: call(z.boolean(), (tx, approved) => {
        expectStatus(tx, 'approval')
        return approved ? step(tx, 'sending') : reportToolResult(tx, 'The user declined.')
      }),
      stop: call(async tx => {
        if (tx.cancelTask('answer', answerAfter(await tx.messages.last()))) await step(tx, 'idle', { role: 'assistant', content: '(Stopped.)' })
      }),
    },
    queries: {
      // Returns the end of the chat with the beginning of its running answer, and the number of tokens in that draft.
      look: query(async view => {
        const last = await view.messages.last(), progress = view.task<string>('answer', answerAfter(last))
        return { messages: await recent(view.messages), last, status: view.state.status, draft: progress?.checkpoint ?? '', tokens: progress?.outputs ?? 0 }
      }),
      earlier: query(z.int(), (view, before) => recent(view.messages, before)),
    },
    tasks: {
      answer: task(async t => {
        const messages = await recent(t.messages)
        if (messages.length > 1 && messages[0].role === 'tool') messages.shift() // a model refuses a result without its call
        const answer: Message = { role: 'assistant', content: t.resume ?? '' }
        let tokens = 0
        for await (const part of model(messages, answer.content, t.signal)) {
          if (typeof part !== 'string') return { ...answer, tool_calls: [part] }
          answer.content += part
          await t.emit(part)
          if (++tokens % checkpointEvery === 0) await t.checkpoint(answer.content)
        }
        return answer
      }, {
        done(tx, { result, error }) {
          if (error) return step(tx, 'idle', { role: 'assistant', content: `(The model failed: ${error.message})` })
          return step(tx, result.tool_calls ? 'approval' : 'idle', result)
        },
      }),
      send: task((t, email: string) => mail(email, t.idempotencyKey), {
        done: (tx, { error }) => reportToolResult(tx, error ? `Sending failed: ${error.message}` : 'The email was sent.'),
      }),
    },
  })
}

// Changes the status, adds a message, and starts the task of the new status. All of that commits together.
async function step(tx: ChatTx, status: Status, message?: Message) {
  const last = message ? tx.messages.append(message) : await tx.messages.last()
  tx.state.status = status
  if (status === 'answering') tx.startTask('answer', null, answerAfter(last))
  if (status === 'sending') tx.startTask('send', (await pendingToolCall(tx)).function.arguments)
  tx.push('changed', status)
}

function expectStatus({ state }: View<Chat>, status: Status) {
  if (state.status !== status) throw new AppError('not_now', `the chat's status is ${state.status}`)
}

async function reportToolResult(tx: ChatTx, content: string) {
  await step(tx, 'answering', { role: 'tool', content, tool_call_id: (await pendingToolCall(tx)).id })
}

async function pendingToolCall({ messages }: ChatTx): Promise<ToolCall> {
  const last = await messages.get(await messages.last())
  if (last?.role !== 'assistant' || !last.tool_calls) throw new Error('the last message has no tool call')
  return last.tool_calls[0]
}

// Returns the last messages, or the last ones before a number, the oldest first.
async function recent(messages: ListReader<Message>, before?: number): Promise<Message[]> {
  const { items } = await messages.read({ before, limit: maxRecent, reverse: true })
  return items.map(item => item.value).reverse()
}

// The key of the task that writes a message is the number of the message before it.
function answerAfter(last: number) {
  return { key: String(last) }
}
