import { type LanguageModelUsage, type ToolSet, UIMessageStreamError } from 'ai'
import { PermanentError } from '../../index.js'
import type { OpenCall } from '../calls.js'
import { type Chunk, throughJSON } from '../chunks.js'
import { BrokenResponseError, isNetworkError } from './failures.js'
import { toRawInput } from './raw-input.js'
import type { Recorder } from './recorder.js'
import { type Execution, StepCalls } from './step-calls.js'

/**
 * Describes how to continue a partly written answer, as after a crash or a tool approval, in the next run of the
 * function passed to `defineChat`.
 */
export interface Resumption {
  /** How many model steps are kept from the task's earlier runs. */
  steps: number
  /**
   * The tool calls to resume: those that a crash interrupted, or that the user has approved or denied. The AI SDK runs
   * or denies them before it calls the model.
   */
  calls: readonly OpenCall[]
  /** Identifies the turn among those of all chats. */
  turn: string
  /** Reports whether the model should be called once the resumed tool calls have finished. */
  mayAskModel(): Promise<boolean>
  /**
   * True if the answer already has the chunks that the function passed to `defineChat` writes before the model's
   * output. They are then not stored again.
   */
  hasPrelude: boolean
  /**
   * True if the stored answer stops in the middle of a step. The first step of the new stream then completes that step.
   */
  isInStep: boolean
  /**
   * The data, source and file chunks that tools wrote before a crash, each as JSON. If a tool runs again and writes the
   * same chunk, the duplicate is dropped.
   */
  echoes: string[]
}

/** The end of a tool's run, as the AI SDK reports it. */
export interface ExecutionEnd {
  toolOutput: { type: string; toolCallId: string; output?: unknown }
}

/**
 * Is stored in place of a tool's real error text when the error comes from `onToolExecutionEnd` instead of the app's
 * stream. The app has then had no chance to mask the real text, which users might not be meant to see.
 */
const toolErrorText = 'An error occurred.'

/**
 * Records the chunk stream of one run (a pass) of the function passed to `defineChat`. The AI SDK starts tools and
 * model calls without waiting for that stream to be read. So this class blocks them in the AI SDK's callbacks until it
 * has recorded all chunks that are already in the stream.
 */
export class Pass {
  /** The text of the stream's first error. */
  error: string | null = null
  /**
   * True if this run was deliberately aborted after the tool calls left from an earlier run, so that the model was not
   * called. The caller then decides whether to start another run.
   */
  isPaused = false
  readonly #calls: StepCalls
  readonly #ended = new AbortController()
  #executions: { execution: Execution; release(): void }[] = []
  /**
   * Unblocks `onStepStart`, so that the AI SDK calls the model. Only set while a resumed answer waits for the decision
   * whether to call the model again.
   */
  #releaseModel: (() => void) | undefined
  /**
   * The outcomes of resumed tool calls, as reported to `onToolExecutionEnd`. If the stream fails before delivering
   * them, `#rescueResults` stores them from here. `#wake` tells that method of a new one.
   */
  readonly #executionEnds: ExecutionEnd[] = []
  #wake = () => {}
  #modelResponses = 0
  /** The provider's last error. The stream has only a text for it. */
  #modelError: unknown
  #hasErrorChunk = false
  #isInStep = false
  #isDecided: boolean
  #isInPrelude = true
  #hasSteps = false
  #isReading = false
  #drainCheck: NodeJS.Immediate | undefined

  constructor(
    private readonly recorder: Recorder,
    private readonly resumption: Resumption,
  ) {
    this.#calls = new StepCalls(resumption.calls, resumption.turn)
    this.#isDecided = resumption.calls.length === 0
  }

  /** Aborts if this run of the function passed to `defineChat` is stopped before its stream has ended. */
  get signal(): AbortSignal {
    return this.#ended.signal
  }

  abort(reason: unknown): void {
    this.#ended.abort(reason)
    this.#wake()
  }

  /**
   * Delays a tool until its start is stored. If storing fails, the promise never settles, because the AI SDK would
   * ignore a rejection and run the tool.
   */
  onToolExecutionStart = (execution: Execution): Promise<void> =>
    new Promise(release => {
      this.#executions.push({ execution, release })
      this.#checkWhenDrained()
    })

  onToolExecutionEnd = (end: ExecutionEnd): void => {
    if (this.#isDecided) return
    this.#executionEnds.push(end)
    this.#wake()
  }

  /**
   * Saves a step's token usage. The AI SDK calls this before the step's tools run, whereas `onStepEnd` comes only after
   * them.
   */
  onLanguageModelCallEnd = ({ usage }: { usage: LanguageModelUsage }): void => {
    const step = this.resumption.steps + this.#modelResponses++
    this.recorder.saveUsage({ step, usage: throughJSON({ ...usage, raw: undefined }) })
  }

  onChunk = ({ chunk }: { chunk: { type: string; error?: unknown } }): void => {
    if (chunk.type === 'error') this.#modelError = chunk.error
  }

  onStepStart = async ({ tools }: { tools: ToolSet | undefined }): Promise<void> => {
    this.#calls.tools = tools
    if (this.#isDecided) return
    await new Promise<void>(release => {
      this.#releaseModel = release
      this.#wake()
      this.#checkWhenDrained()
    })
  }

  /**
   * Reads the stream, and records its chunks. Resolves when the stream has ended, or when this run was cut short to
   * prevent the next model call (`isPaused`).
   */
  async record(stream: ReadableStream<Chunk>): Promise<void> {
    const reader = stream.getReader()
    const cancel = () => void reader.cancel().catch(() => {})
    this.signal.addEventListener('abort', cancel)
    if (this.signal.aborted) cancel()
    for (;;) {
      this.#isReading = true
      this.#checkWhenDrained()
      const { done, value } = await reader.read().catch(async error => {
        if (!(await this.#rescueResults(error))) throw error
        return { done: true, value: undefined } as const
      })
      this.#isReading = false
      if (done || this.signal.aborted) break
      await this.#take(throughJSON(value))
    }
    if (this.#hasErrorChunk) await this.#rescueResults()
    if (!this.isPaused) this.signal.throwIfAborted()
  }

  /**
   * Handles a stream that fails while tool calls from an earlier run are executing: waits for their results, saves
   * them, and ends this run with `isPaused`. Resolves to false if no such call was executing. This failure occurs if
   * the app uses `onEnd` and overrides `turn.experimental_transform`, because the AI SDK then throws at a result whose
   * call it has not seen.
   */
  async #rescueResults(error?: unknown): Promise<boolean> {
    this.#isReading = false
    if (this.#isDecided || !this.#calls.isRunning || this.signal.aborted) return false
    // Wait for the running tools. If the app has overridden `onToolExecutionEnd`, their results never arrive here. That
    // shows in the error, or when the next model step is about to start, which sets `#releaseModel`.
    const areHidden = this.#executionEnds.length === 0 && this.#rejectsResult(error)
    while (this.#calls.isRunning && (this.#executionEnds.length > 0 || !(areHidden || this.#releaseModel))) {
      const end = this.#executionEnds.shift()
      if (!end) await new Promise<void>(resolve => (this.#wake = resolve))
      else if (this.#calls.runs(end.toolOutput.toolCallId)) await this.recorder.add(this.#calls.rewrite(toResult(end)))
      this.signal.throwIfAborted()
    }
    await this.recorder.save()
    this.#pause()
    return true
  }

  /**
   * Reports whether the AI SDK has thrown `error` at the result of a running tool. Since version 7.1.25, it starts no
   * further step after that.
   */
  #rejectsResult(error: unknown): boolean {
    return UIMessageStreamError.isInstance(error) && this.#calls.runs(error.chunkId)
  }

  #pause(): void {
    this.isPaused = true
    this.abort(new DOMException('the answer pauses', 'AbortError'))
  }

  /** Throws if `streamRetries` has kept an error from the stream. The step then has the broken response before the whole one. */
  #checkHiddenError(): void {
    if (this.#modelError !== undefined && this.error === null) throw this.#brokenByProvider()
  }

  #brokenByProvider(): Error {
    return new BrokenResponseError('the provider has failed in mid-answer', { cause: this.#modelError })
  }

  async #take(chunk: Chunk): Promise<void> {
    if (chunk.type === 'start-step' || chunk.type === 'finish-step') this.#isInStep = chunk.type === 'start-step'
    // A crash in a later step would lose such a call. The AI SDK does not defer tools under the `stopWhen` of `turn`.
    if (chunk.type === 'finish-step' && 'runningToolResults' in chunk)
      throw new PermanentError('a tool may not outlast its step: give stopWhen to defineChat, not to streamText')
    // Outside a step the request itself has failed, and the AI SDK has retried it.
    if (chunk.type === 'error' && this.#isInStep && isNetworkError(this.#modelError)) throw this.#brokenByProvider()
    if (chunk.type === 'finish') this.#checkHiddenError()
    if (chunk.type === 'error' || chunk.type === 'abort') {
      this.#hasErrorChunk ||= chunk.type === 'error'
      this.error ??= (chunk.type === 'error' ? chunk.errorText : chunk.reason) ?? 'The answer was aborted.'
      return
    }
    if (chunk.type === 'finish' && chunk.finishReason === 'interrupted')
      throw new BrokenResponseError("the model's response has ended in mid-answer")
    // Whether a resumed answer may take another model step is normally decided in `onStepStart`. If the app has
    // overridden that callback, decide now, at the step's first chunk.
    if (chunk.type === 'start-step' && !this.#isDecided && !(await this.#decide())) return
    const isFirstStep = chunk.type === 'start-step' && !this.#hasSteps
    this.#hasSteps ||= isFirstStep
    if (isFirstStep || chunk.type === 'finish' || chunk.type.startsWith('tool-output-')) this.#isInPrelude = false
    const stored = this.#toStored(chunk)
    if (stored && !(isFirstStep && this.resumption.isInStep)) await this.recorder.add(stored)
  }

  /**
   * Returns a chunk in the form to store, or undefined if there is nothing to store, as when an earlier attempt has
   * stored the chunk.
   */
  #toStored(chunk: Chunk): Chunk | undefined {
    const { hasPrelude, echoes, calls } = this.resumption
    if (this.#isInPrelude && hasPrelude && !('transient' in chunk && chunk.transient)) return undefined
    if (chunk.type === 'start')
      return chunk.messageMetadata == null
        ? undefined
        : { type: 'message-metadata', messageMetadata: chunk.messageMetadata }
    if (this.#hasSteps) return this.#calls.rewrite(chunk)
    // Skip a tool call of an earlier run, which is already stored. `repeatCalls` has put it into this stream only for
    // the AI SDK's sake.
    if (chunk.type === 'tool-input-available' && calls.some(call => call.id === chunk.toolCallId)) return undefined
    const echo = echoes.length > 0 ? echoes.indexOf(JSON.stringify(chunk)) : -1
    if (echo >= 0) return void echoes.splice(echo, 1)
    // The AI SDK validates a resumed tool call again, and may refuse it. If the tool had already started, the call
    // stays open, because it may have taken effect.
    const isRefusal =
      chunk.type === 'tool-output-denied' || (chunk.type === 'tool-output-error' && !this.#calls.runs(chunk.toolCallId))
    if (isRefusal && calls.some(call => call.started && call.id === chunk.toolCallId)) return undefined
    return this.#calls.rewrite(chunk)
  }

  #checkWhenDrained(): void {
    if (this.#executions.length === 0 && !this.#releaseModel) return
    this.#drainCheck ??= setImmediate(() => {
      this.#drainCheck = undefined
      if (this.#isReading && !this.signal.aborted) this.#releaseCallbacks().catch(error => this.abort(error))
    })
  }

  async #releaseCallbacks(): Promise<void> {
    await this.#beginExecutions()
    const release = this.#releaseModel
    if (!release || this.#calls.isRunning) return
    this.#releaseModel = undefined
    if (await this.#decide()) release()
  }

  /**
   * Stores a `tool-execution-start` chunk for the tool calls that are blocked in `onToolExecutionStart`, and then lets
   * them run. One commit covers all of them, so after a crash either all run again, or none has run.
   */
  async #beginExecutions(): Promise<void> {
    const begun = this.#executions.flatMap(waiting => {
      const call = this.#calls.begin(waiting.execution)
      return call ? { call, waiting } : []
    })
    if (begun.length === 0) return
    this.#checkHiddenError()
    this.#isInPrelude = false
    this.#executions = this.#executions.filter(waiting => !begun.some(other => other.waiting === waiting))
    for (const { call, waiting } of begun) {
      const raw = toRawInput(call.id, waiting.execution.toolCall)
      if (raw) await this.recorder.add(raw)
    }
    await this.recorder.save(begun.map(({ call }) => ({ type: 'tool-execution-start', toolCallId: call.id })))
    if (this.signal.aborted) return
    for (const { waiting } of begun) waiting.release()
  }

  /**
   * Decides whether to call the model, now that the tool calls left from an earlier run have finished. If not, as when
   * `stopWhen` is met, aborts this run with `isPaused` set, and resolves to false.
   */
  async #decide(): Promise<boolean> {
    this.#isDecided = true
    await this.recorder.save()
    if (!(await this.resumption.mayAskModel())) this.#pause()
    return !this.isPaused
  }
}

function toResult({ toolOutput: { type, toolCallId, output } }: ExecutionEnd): Chunk {
  if (type !== 'tool-result') return { type: 'tool-output-error', toolCallId, errorText: toolErrorText }
  return { type: 'tool-output-available', toolCallId, output: throughJSON(output ?? null) }
}
