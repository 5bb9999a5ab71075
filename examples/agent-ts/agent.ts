import { AppError, call, defineSession, query, task, type Tx, type View } from 'baton-sdk'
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

interface Chat { messages: Message[]; status: Status }

// The number of tokens between checkpoints, and so the most that a crash discards.
const checkpointEvery = 20

/** A session is one chat. It pushes its status as `changed`, and tokens as outputs of the task `answer`. */
export function defineChat(model: Model, mail: Mailer) {
  return defineSession({
    state: { messages: [], status: 'idle' } as Chat,
    calls: {
      ask: call(z.string().min(1), (tx, content) => {
        expectStatus(tx, 'idle')
        step(tx, 'answering', { role: 'user', content })
      }),
      // Approves or declines the email in the last message.
      decide: call(z.boolean(), (tx, approved) => {
        expectStatus(tx, 'approval')
        if (approved) step(tx, 'sending')
        else reportToolResult(tx, 'The user declined.')
      }),
      stop: call(tx => {
        if (tx.cancelTask('answer', answerKey(tx))) step(tx, 'idle', { role: 'assistant', content: '(Stopped.)' })
      }),
    },
    queries: {
      // Returns the chat with the beginning of its running answer, and the number of tokens in that draft.
      look: query(view => {
        const progress = view.task<string>('answer', answerKey(view))
        return { ...view.state, draft: progress?.checkpoint ?? '', tokens: progress?.outputs ?? 0 }
      }),
    },
    tasks: {
      answer: task(async (t, messages: Message[]) => {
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
          if (error) step(tx, 'idle', { role: 'assistant', content: `(The model failed: ${error.message})` })
          else step(tx, result.tool_calls ? 'approval' : 'idle', result)
        },
      }),
      send: task((t, email: string) => mail(email, t.idempotencyKey), {
        done: (tx, { error }) => reportToolResult(tx, error ? `Sending failed: ${error.message}` : 'The email was sent.'),
      }),
    },
  })
}

// Changes the status, adds a message, and starts the task of the new status. All of that commits together.
function step(tx: Tx<Chat>, status: Status, message?: Message) {
  if (message) tx.state.messages.push(message)
  tx.state.status = status
  if (status === 'answering') tx.startTask('answer', tx.state.messages, answerKey(tx))
  if (status === 'sending') tx.startTask('send', pendingToolCall(tx).function.arguments)
  tx.push('changed', status)
}

function expectStatus({ state }: View<Chat>, status: Status) {
  if (state.status !== status) throw new AppError('not_now', `the chat's status is ${state.status}`)
}

function reportToolResult(tx: Tx<Chat>, content: string) {
  step(tx, 'answering', { role: 'tool', content, tool_call_id: pendingToolCall(tx).id })
}

function pendingToolCall({ state }: View<Chat>): ToolCall {
  const last = state.messages.at(-1)
  if (last?.role !== 'assistant' || !last.tool_calls) throw new Error('the last message has no tool call')
  return last.tool_calls[0]
}

// The key of the task that writes a message is the index of that message.
function answerKey({ state }: View<Chat>) {
  return { key: String(state.messages.length) }
}
