import { convertToModelMessages, type ModelMessage, type ToolSet, type UIMessageChunk } from 'ai'
import type { TaskContext } from '../index.js'
import { toMessage } from './chunks.js'
import { type collections, readAllContent, readEntries, readTail, type state } from './history.js'
import { Recorder } from './recorder.js'
import { judgeLastStep, settleToolCalls } from './resume.js'

/** Options of `streamText`. Pass all of them on: `streamText({ ...turn, model, tools })`. */
export interface Turn {
  messages: ModelMessage[]
  /** Aborts when the user stops the answer, or the app has lost it. */
  abortSignal: AbortSignal
  /** Makes a tool call durable before it runs. So the call keeps its `toolCallId` if it runs again after a crash. */
  onToolExecutionStart(event: { toolCall: { toolCallId: string } }): Promise<void>
}

/** The request that has begun an answer. */
export interface ChatRequest {
  /** The session's id. */
  session: string
  /** The user who has sent the message, or whose approval or result lets the answer go on. It may be empty. */
  identity: string
  /** The `body` that the page has passed to `sendMessage`. Nothing has checked it. */
  body: any
}

/** The result of `streamText`, or of its `toUIMessageStream`. */
export type Answer = { toUIMessageStream(options: { sendSources: boolean }): ReadableStream<UIMessageChunk> } | ReadableStream<UIMessageChunk>

export interface AnswerOptions { respond(turn: Turn, request: ChatRequest): Answer | Promise<Answer>; history: number; tools: ToolSet | undefined }

type AnswerTask = TaskContext<never, typeof state, typeof collections>

/** Runs one attempt to write the last answer of a chat. It resolves to the text of the model's error, or to null. */
export async function writeAnswer(task: AnswerTask, identity: string, options: AnswerOptions): Promise<string | null> {
  const { last, started, body } = await task.state()
  const entries = await readEntries(task, last, options.history + 1), entry = entries.pop()!
  const chunks: UIMessageChunk[] = await readAllContent(task, last)
  const recorder = new Recorder(task, last, chunks.length)
  try {
    // Pages may have the outputs of the former attempt, so they stay, and are taken back by a further chunk.
    const tail = task.attempt > 1 ? await readTail(task.output('answer'), chunks.length) : []
    await recorder.adopt(tail)
    chunks.push(...tail)
    const step = judgeLastStep(chunks, started)
    if (step === 'finished') return null
    const fixes = step === 'incomplete' ? [{ type: 'reset-step' } as const] : settleToolCalls(await toMessage(entry, chunks), started)
    for (const chunk of fixes) await recorder.add(chunk)

    if (entries[0]?.role === 'assistant') entries.shift()
    const earlier = await Promise.all(entries.map(async entry => toMessage(entry, await readAllContent(task, entry.number))))
    const messages = [...earlier, await toMessage(entry, [...chunks, ...fixes])]
    const calls = new ToolCalls(chunks)
    const answer = await options.respond({
      messages: await convertToModelMessages(messages, { tools: options.tools, ignoreIncompleteToolCalls: true }),
      abortSignal: task.signal,
      // The AI SDK ignores an error of this callback, so after a failure it must not return.
      onToolExecutionStart: ({ toolCall: { toolCallId } }) => calls.recorded(toolCallId).then(() => recorder.save(toolCallId)).catch(error => calls.fail(error)),
    }, { session: task.session, identity, body: body ?? undefined })
    const stream = answer instanceof ReadableStream ? answer : answer.toUIMessageStream({ sendSources: true })
    return await Promise.race([record(stream, recorder, calls, step === 'incomplete'), calls.failure])
  } finally {
    recorder.end()
  }
}

/** `isInStep` is set if the answer ends with an empty step, which the stream's first step fills. */
async function record(stream: ReadableStream<UIMessageChunk>, recorder: Recorder, calls: ToolCalls, isInStep: boolean): Promise<string | null> {
  let error: string | null = null
  for await (const chunk of stream as unknown as AsyncIterable<UIMessageChunk>) {
    if (chunk.type === 'error') error ??= chunk.errorText
    else if (chunk.type === 'abort') error ??= chunk.reason ?? 'The answer was aborted.'
    else if (chunk.type === 'start-step' && isInStep) isInStep = false
    else if (chunk.type !== 'start') await recorder.add(chunk)
    else if (chunk.messageMetadata != null) await recorder.add({ type: 'message-metadata', messageMetadata: chunk.messageMetadata })
    calls.note(chunk)
  }
  await recorder.save()
  return error
}

/** Lets a tool wait until the chunk with its call has passed the stream. */
class ToolCalls {
  readonly failure: Promise<never>
  readonly #seen = new Set<string>()
  readonly #waiting = new Map<string, () => void>()
  #reject!: (error: unknown) => void

  constructor(earlier: readonly UIMessageChunk[]) {
    this.failure = new Promise((_, reject) => { this.#reject = reject })
    for (const chunk of earlier) this.note(chunk)
  }

  note(chunk: UIMessageChunk): void {
    if (chunk.type !== 'tool-input-available') return
    this.#seen.add(chunk.toolCallId)
    this.#waiting.get(chunk.toolCallId)?.()
  }

  async recorded(id: string): Promise<void> {
    if (!this.#seen.has(id)) await new Promise<void>(resolve => this.#waiting.set(id, resolve))
  }

  /** Ends the attempt, and returns a promise that never settles. */
  fail(error: unknown): Promise<never> {
    this.#reject(error)
    return new Promise(() => {})
  }
}
