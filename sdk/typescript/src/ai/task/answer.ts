// The task that writes the last answer of a chat.
import {
  convertToModelMessages,
  type LanguageModelUsage,
  type ModelMessage,
  type StopCondition,
  type ToolSet,
  type UIMessage,
  type UIMessageChunk,
} from 'ai'
import { AppError, type TaskContext } from '../../index.js'
import { abandon, isWaiting, type OpenCall, trackAll, waitsForApproval } from '../calls.js'
import { type Chunk, type Entry, isResult, turnOf } from '../chunks.js'
import { type HasFiles, withAllFiles } from '../files.js'
import { readPiece } from '../session/files.js'
import { readTail } from '../session/history.js'
import type { collections, state } from '../session/schema.js'
import { BrokenResponseError, failedText, isNetworkError, toPermanent, TransientError } from './failures.js'
import { type Material, reserveMaterial, type StoredMessage } from './material.js'
import { type ExecutionEnd, Pass, type Resumption } from './pass.js'
import { approveInterrupted, readMessage, repeatCalls } from './prompt.js'
import { findRawInputs, restoreInputs } from './raw-input.js'
import { Recorder } from './recorder.js'
import { countRewinds, endOpenParts, findFinish, keep, type Kept, ownChunks, partsOfTools } from './resume.js'
import { StepBudget } from './steps.js'

/**
 * Options for `streamText`. Pass all of them on: `streamText({ ...turn, model, tools })`. If you override one of the
 * callbacks, call and await the original in yours.
 */
export interface Turn {
  messages: ModelMessage[]
  /**
   * Aborts when the user stops the answer, or when this process must give up the task that writes the answer, as after
   * losing its connection to the cluster.
   */
  abortSignal: AbortSignal
  /** The condition that ends the model's loop of tool calls. Set only if `defineChat` was given the option `stopWhen`. */
  stopWhen?: StopCondition<any, any>
  /** Restores the inputs of the tool calls that resume, if their schemas transform them. */
  onStart(event: { messages: ModelMessage[]; tools: any }): Promise<void>
  /**
   * Notes which tools have no `execute` function, and so run in the browser. When an answer resumes after a crash, this
   * callback also blocks the next model call if the answer should end first, as when `stopWhen` is met.
   */
  onStepStart(event: { tools: any }): Promise<void>
  /** Makes a tool call durable before it runs. */
  onToolExecutionStart(event: {
    toolCall: { toolCallId: string; toolName: string; input: unknown }
    messages: object
  }): Promise<void>
  /**
   * Captures the result of a tool that runs again after a crash, so that the result can be stored even if the answer's
   * stream fails before delivering it.
   */
  onToolExecutionEnd(event: ExecutionEnd): void
  /** Saves the token usage of one model call, which is later reported to the `onAnswerEnd` hook. */
  onLanguageModelCallEnd(event: { usage: LanguageModelUsage }): void
  /** Notes an error of the provider, so that a step which fails in mid-answer is taken back and written again. */
  onChunk(event: { chunk: { type: string; error?: unknown } }): void
  /**
   * Set if the answer resumes with tool calls from before a crash or an approval. The transform repeats those calls at
   * the start of the stream, because the AI SDK can reject a result whose call it has not seen. You may override it
   * with your own transform.
   */
  experimental_transform?: () => TransformStream
}

/** Describes the request that the model is to answer. It is the second argument of the function passed to `defineChat`. */
export interface ChatRequest<S = {}> {
  /** The session's id. */
  session: string
  /**
   * The identity of the user who sent the message, or whose tool approval or result resumed the answer. It is '' if
   * that caller had no identity.
   */
  identity: string
  /** The `body` that the page passed to `sendMessage`. It is not validated. */
  body: any
  /**
   * The prompt's messages as UIMessages, which unlike `turn.messages` include metadata and data parts. The last one is
   * the answer so far.
   */
  messages: UIMessage[]
  /** The chat's title and your own state fields, as they were when this attempt to write the answer began. */
  state: S
  /**
   * Calls the handler `name` that you have defined on this chat's session, and resolves to its reply. Internal
   * handlers, which pages cannot call, are allowed too. It rejects once the answer was stopped.
   */
  call(name: string, input?: unknown): Promise<any>
}

/**
 * The result of `streamText` or of a ToolLoopAgent's `stream(turn)`, or a stream of UI message chunks. To set options
 * of the stream, such as `messageMetadata`, return `streamText(…).toUIMessageStream(options)`. Its `redactToolErrors`
 * and `onError` then decide what pages see of a tool's exception. Otherwise they see "An error occurred."
 */
export type Answer =
  | { toUIMessageStream(options: { sendSources: boolean; redactToolErrors: boolean }): ReadableStream<UIMessageChunk> }
  | ReadableStream<UIMessageChunk>

export type Respond<S> = (turn: Turn, request: ChatRequest<S>) => Answer | PromiseLike<Answer>

interface AnswerOptions {
  respond: Respond<any>
  stopWhen: StopCondition<any, any>[]
  history: number
  tools: ToolSet | undefined
  timeoutMs: number
}

export type AnswerTask = TaskContext<any, typeof state, typeof collections>

/** How often a step is attempted in all if the model's response keeps being cut off. */
const triesMax = 3

/**
 * Runs one attempt of the task that writes an answer. Resolves to the text of the model's error, or to null after
 * success.
 */
export async function writeAnswer(task: AnswerTask, identity: string, options: AnswerOptions): Promise<string | null> {
  const deadline = performance.now() + options.timeoutMs
  const { material, lease } = await awaitBudget(task, identity, options)
  try {
    return await runAttempt(task, identity, material, { ...options, timeoutMs: deadline - performance.now() })
  } finally {
    lease.release()
  }
}

/**
 * Reserves memory for the prompt from the process's budget, and reads the prompt's messages. Throws `app_busy` if no
 * memory becomes free within `timeoutMs`. The budget is shared fairly among users. If `identity` is '', the chat counts
 * as a user of its own.
 */
async function awaitBudget(
  task: AnswerTask,
  identity: string,
  { history, timeoutMs }: AnswerOptions,
): ReturnType<typeof reserveMaterial> {
  const waiting = new AbortController()
  const abort = () => waiting.abort(task.signal.reason)
  const timer = setTimeout(
    () =>
      waiting.abort(
        new AppError('app_busy', 'Too many answers are being written. Try again later.', { permanent: true }),
      ),
    timeoutMs,
  ).unref()
  task.signal.addEventListener('abort', abort)
  try {
    task.signal.throwIfAborted()
    return await reserveMaterial(task, identity ? `user ${identity}` : `chat ${task.session}`, history, waiting.signal)
  } finally {
    clearTimeout(timer)
    task.signal.removeEventListener('abort', abort)
  }
}

async function runAttempt(
  task: AnswerTask,
  identity: string,
  material: Material,
  options: AnswerOptions,
): Promise<string | null> {
  const { state, entry, saved, earlier } = material
  const emitted = task.attempt > 1 ? await readTail(task.output('answer'), saved.length) : []
  const recorder = new Recorder(task, entry.number, saved, emitted)
  const request = { session: task.session, identity, body: state.body ?? undefined, state, call: task.call }
  try {
    return await new Attempt(task, entry, earlier, recorder, request, options).run()
  } catch (error) {
    // Try to keep the text that was written so far.
    await recorder.save().catch(() => {})
    const isBroken =
      error instanceof BrokenResponseError || (!(error instanceof TransientError) && isNetworkError(error))
    if (
      task.signal.aborted ||
      (isBroken ? countRewinds(recorder.chunks) + 1 < triesMax : error instanceof TransientError)
    )
      throw error
    throw toPermanent(
      isBroken ? new AppError('answer_interrupted', "The model's response was cut off.", { cause: error }) : error,
    )
  } finally {
    recorder.end()
  }
}

class Attempt {
  readonly #budget: StepBudget
  readonly #deadline: number
  readonly #firstIndex: number
  #earlier: UIMessage[] | undefined

  constructor(
    private readonly task: AnswerTask,
    private readonly entry: Entry,
    private readonly stored: readonly StoredMessage[],
    private readonly recorder: Recorder,
    private readonly request: Omit<ChatRequest<typeof state>, 'messages'>,
    private readonly options: AnswerOptions,
  ) {
    this.#budget = new StepBudget(request.state.stepUsages, options.stopWhen)
    this.#deadline = performance.now() + options.timeoutMs
    this.#firstIndex = recorder.chunks.length
  }

  async run(): Promise<string | null> {
    if (findFinish(ownChunks(this.recorder.chunks))) return this.#finish(null)
    // A pass is one run of the function passed to `defineChat`. Another pass is needed only after one that has finished
    // at least one of the open tool calls, so their number bounds the loop.
    const passesMax = this.#openCalls().length + 1
    for (let passes = 0; passes < passesMax; passes++) {
      const resumption = await this.#prepare()
      if (resumption.calls.length === 0 && !(await resumption.mayAskModel())) break
      const pass = await this.#runPass(resumption)
      if (!pass.isPaused) return this.#finish(pass.error)
      if (this.#openCalls().some(call => call.started))
        throw new AppError(
          'tool_interrupted',
          'A tool was interrupted, and cannot run again. It may have taken effect.',
        )
    }
    await this.recorder.save([{ type: 'finish', finishReason: 'tool-calls' }])
    return this.#finish(null)
  }

  #openCalls(): readonly OpenCall[] {
    return trackAll([], this.recorder.chunks, 0)
  }

  /**
   * Prepares to resume the answer: discards the chunks that will be generated again, and ends the tool calls that will
   * neither run nor wait for a page.
   */
  async #prepare(): Promise<Resumption> {
    const own = ownChunks(this.recorder.chunks)
    const kept = keep(
      own,
      this.#openCalls().some(call => call.started),
    )
    const to = own[kept.chunks.length]?.at
    await this.recorder.save(to === undefined ? [] : [{ type: 'reset-step', to }])
    const open = this.#openCalls()
    const runs = (call: OpenCall) => !kept.isInStep && (call.started || call.approved !== undefined)
    const waits = (call: OpenCall) => !kept.isInStep && (waitsForApproval(call) || call.runsInPage === true)
    await this.recorder.save([
      ...endOpenParts(kept.chunks),
      ...abandon(open.filter(call => !runs(call) && !waits(call))),
    ])
    const steps = countSteps(kept)
    return {
      steps,
      turn: `${this.task.session} ${turnOf(this.entry)}`,
      calls: open.filter(runs),
      // The model could repeat an interrupted call in other words, and so with another key.
      mayAskModel: async () =>
        !this.#openCalls().some(call => call.started || isWaiting(call)) &&
        !(await this.#budget.isSpent(ownChunks(this.recorder.chunks), steps)),
      hasPrelude: kept.chunks.length > 0,
      isInStep: kept.isInStep,
      echoes: partsOfTools(kept.chunks),
    }
  }

  async #runPass(resumption: Resumption): Promise<Pass> {
    const { task, recorder, options } = this
    const pass = new Pass(recorder, resumption)
    const abort = () => pass.abort(task.signal.reason)
    const timer = setTimeout(() => pass.abort(this.#timeoutError()), this.#deadline - performance.now()).unref()
    task.signal.addEventListener('abort', abort)
    try {
      task.signal.throwIfAborted()
      const messages = await this.#readMessages(resumption.calls)
      const raws = await this.#readInputs(findRawInputs(recorder.chunks, resumption.calls))
      const turn: Turn = {
        messages: await convertToModelMessages(messages, { tools: options.tools, ignoreIncompleteToolCalls: true }),
        abortSignal: pass.signal,
        onStart: event => restoreInputs(raws, event.messages, event.tools),
        onStepStart: pass.onStepStart,
        onToolExecutionStart: pass.onToolExecutionStart,
        onToolExecutionEnd: pass.onToolExecutionEnd,
        onLanguageModelCallEnd: pass.onLanguageModelCallEnd,
        onChunk: pass.onChunk,
      }
      if (resumption.calls.length > 0) turn.experimental_transform = repeatCalls(messages.at(-1)!, resumption.calls)
      if (this.#budget.hasConditions)
        turn.stopWhen = ({ steps }) => this.#budget.isSpent(ownChunks(recorder.chunks), resumption.steps, steps)
      const answer = await unlessAborted(pass.signal, options.respond(turn, { ...this.request, messages }))
      await pass.record(toStream(answer) as ReadableStream<Chunk>)
      return pass
    } catch (error) {
      pass.abort(error)
      throw error
    } finally {
      clearTimeout(timer)
      task.signal.removeEventListener('abort', abort)
    }
  }

  async #readMessages(resumed: readonly OpenCall[]): Promise<UIMessage[]> {
    try {
      this.#earlier ??= await Promise.all(this.stored.map(({ entry, items }) => readMessage(this.task, entry, items)))
      const answer = await readMessage(this.task, this.entry, this.recorder.chunks)
      approveInterrupted(answer, resumed)
      return [...this.#earlier, answer]
    } catch (cause) {
      throw new TransientError('the history was not read', { cause })
    }
  }

  async #readInputs<T extends HasFiles>(chunks: readonly T[]): Promise<T[]> {
    try {
      return await withAllFiles(chunks, (id, index) => readPiece(this.task, id, index))
    } catch (cause) {
      throw new TransientError('the input of a tool call was not read', { cause })
    }
  }

  #timeoutError(): Error {
    if (this.recorder.chunks.slice(this.#firstIndex).some(isResult))
      return new TransientError('the answer goes on in a further attempt')
    return new AppError('answer_timeout', 'The answer has taken too long.')
  }

  /**
   * Ends the answer with a `finish` chunk, and resolves to null. Only tool calls that wait for a page stay open. For a
   * failed answer it resolves to the error text, and leaves the end to `endAnswer`.
   */
  async #finish(streamError: string | null): Promise<string | null> {
    await this.recorder.save()
    const finishReason = findFinish(ownChunks(this.recorder.chunks))?.finishReason
    const error = streamError ?? (finishReason === 'error' ? failedText : null)
    if (error !== null) return error
    const isRegular = [undefined, 'stop', 'tool-calls'].includes(finishReason)
    const results = abandon(this.#openCalls().filter(call => !isRegular || !isWaiting(call)))
    if (results.length > 0 || this.recorder.chunks.at(-1)!.type !== 'finish')
      await this.recorder.save([...results, { type: 'finish', finishReason }])
    return null
  }
}

function countSteps({ chunks, isInStep }: Kept): number {
  return chunks.filter(({ chunk }) => chunk.type === 'start-step').length - Number(isInStep)
}

function toStream(answer: Answer): ReadableStream<UIMessageChunk> {
  if (answer instanceof ReadableStream) return answer
  if (typeof answer?.toUIMessageStream === 'function')
    return answer.toUIMessageStream({ sendSources: true, redactToolErrors: true })
  throw new TypeError(
    'the function of a chat must return the result of streamText, or a stream of UI message chunks, and not a Response',
  )
}

function unlessAborted<T>(signal: AbortSignal, value: T | PromiseLike<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted()
    signal.addEventListener('abort', () => reject(signal.reason))
    Promise.resolve(value).then(resolve, reject)
  })
}
