import type { LanguageModelUsage, ToolSet } from 'ai'
import { abandon, type OpenCall } from '../calls.js'
import { type Chunk, throughJSON } from '../chunks.js'
import { BrokenResponseError } from './failures.js'
import type { Recorder } from './recorder.js'
import { type Execution, StepCalls } from './step-calls.js'

/** How a pass goes on from what the answer has. */
export interface Resumption {
  /** The number of steps that the task has kept. */
  steps: number
  /** The calls that the AI SDK runs or denies before it asks the model. */
  calls: readonly (OpenCall & { key: string })[]
  /** Decides after those calls whether the model is asked. */
  mayAskModel(): Promise<boolean>
  /** The answer has what the app's function writes before the stream of the model. */
  hasPrelude: boolean
  /** The answer ends within a step, which the stream's first step completes. */
  isInStep: boolean
  /** The JSON of parts that the answer has, and that the resumed calls may write again. */
  echoes: string[]
}

/** The end of a tool's run, as the AI SDK reports it. */
export interface ExecutionEnd {
  toolOutput: { type: string; toolCallId: string; output?: unknown }
}

/** The text of a tool's error that has not passed through the app's stream. That stream may hide the text from pages. */
const toolErrorText = 'An error occurred.'

/**
 * Records the stream of one run of the app's function. The AI SDK runs tools and the model beside that stream, so the pass holds them
 * back in callbacks. It decides when the stream is drained: all chunks that precede such a callback have then been recorded.
 */
export class Pass {
  /** The text of the stream's first error. */
  error: string | null = null
  /** The pass has ended after the resumed calls, without the model. */
  isPaused = false
  readonly #calls: StepCalls
  readonly #ended = new AbortController()
  #executions: { execution: Execution; release(): void }[] = []
  /** Lets the AI SDK ask the model. It is set while that waits for the decision. */
  #releaseModel: (() => void) | undefined
  /** The ends of resumed calls, for `#rescueResults`, and what wakes that method. */
  readonly #executionEnds: ExecutionEnd[] = []
  #wake = () => {}
  #modelResponses = 0
  #hasErrorChunk = false
  #isDecided: boolean
  #isInPrelude = true
  #hasSteps = false
  #hasLostCall = false
  #isReading = false
  #drainCheck: NodeJS.Immediate | undefined

  constructor(
    private readonly recorder: Recorder,
    private readonly resumption: Resumption,
  ) {
    this.#calls = new StepCalls(resumption.calls)
    this.#isDecided = resumption.calls.length === 0
  }

  /** Aborts when the pass ends before its stream. */
  get signal(): AbortSignal {
    return this.#ended.signal
  }

  abort(reason: unknown): void {
    this.#ended.abort(reason)
    this.#wake()
  }

  /** Resolves when the start of the tool is durable. The AI SDK ignores an error of this callback, so after a failure it never settles. */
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

  /** The AI SDK calls this before the step's tools run, and `onStepEnd` only after them. */
  onLanguageModelCallEnd = ({ usage }: { usage: LanguageModelUsage }): void => {
    const step = this.resumption.steps + this.#modelResponses++
    this.recorder.saveUsage({ step, usage: throughJSON({ ...usage, raw: undefined }) })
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

  /** Resolves when the stream has ended, or the pass has paused. */
  async record(stream: ReadableStream<Chunk>): Promise<void> {
    const reader = stream.getReader()
    const cancel = () => void reader.cancel().catch(() => {})
    this.signal.addEventListener('abort', cancel)
    if (this.signal.aborted) cancel()
    for (;;) {
      this.#isReading = true
      this.#checkWhenDrained()
      const { done, value } = await reader.read().catch(async error => {
        if (!(await this.#rescueResults())) throw error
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
   * Handles a stream that has failed while resumed calls were running, as one does that has `onEnd` and replaces the transform of
   * `repeatCalls`. It saves the results of those calls, and pauses the pass. It reports false if no such call was running.
   */
  async #rescueResults(): Promise<boolean> {
    this.#isReading = false
    if (this.#isDecided || !this.#calls.isRunning || this.signal.aborted) return false
    // If the app has its own onToolExecutionEnd, only the start of the next step tells that the tools have ended.
    while (this.#calls.isRunning && (this.#executionEnds.length > 0 || !this.#releaseModel)) {
      const end = this.#executionEnds.shift()
      if (!end) await new Promise<void>(resolve => (this.#wake = resolve))
      else if (this.#calls.runs(end.toolOutput.toolCallId)) await this.recorder.add(this.#calls.rewrite(toResult(end)))
      this.signal.throwIfAborted()
    }
    const lost = this.resumption.calls.filter(call => this.#calls.runs(call.id))
    await this.recorder.save(abandon(lost.map(call => ({ ...call, started: true }))))
    this.#pause()
    return true
  }

  #pause(): void {
    this.isPaused = true
    this.abort(new DOMException('the answer pauses', 'AbortError'))
  }

  async #take(chunk: Chunk): Promise<void> {
    if (chunk.type === 'error' || chunk.type === 'abort') {
      this.#hasErrorChunk ||= chunk.type === 'error'
      this.error ??= (chunk.type === 'error' ? chunk.errorText : chunk.reason) ?? 'The answer was aborted.'
      return
    }
    if (chunk.type === 'finish' && chunk.finishReason === 'interrupted')
      throw new BrokenResponseError("the model's response has ended in mid-answer")
    // If the app has its own onStepStart, the model has been asked by now.
    if (chunk.type === 'start-step' && !this.#isDecided && !(await this.#decide())) return
    const isFirstStep = chunk.type === 'start-step' && !this.#hasSteps
    this.#hasSteps ||= isFirstStep
    if (isFirstStep || chunk.type === 'finish' || chunk.type.startsWith('tool-output-')) this.#isInPrelude = false
    const stored = this.#toStored(chunk)
    if (stored && !(isFirstStep && this.resumption.isInStep)) await this.recorder.add(stored)
  }

  /** Returns a chunk as the history has it, or undefined if the history has it from an earlier attempt. */
  #toStored(chunk: Chunk): Chunk | undefined {
    const { hasPrelude, echoes, calls } = this.resumption
    if (this.#isInPrelude && hasPrelude && !('transient' in chunk && chunk.transient)) return undefined
    if (chunk.type === 'start')
      return chunk.messageMetadata == null
        ? undefined
        : { type: 'message-metadata', messageMetadata: chunk.messageMetadata }
    if (this.#hasSteps) return this.#calls.rewrite(chunk)
    // This call is from `repeatCalls`.
    if (chunk.type === 'tool-input-available' && calls.some(call => call.id === chunk.toolCallId)) return undefined
    const echo = echoes.length > 0 ? echoes.indexOf(JSON.stringify(chunk)) : -1
    if (echo >= 0) return void echoes.splice(echo, 1)
    // The AI SDK checks a resumed call again, and may refuse it. The model must not learn that such a call has not run.
    const isRefusal =
      chunk.type === 'tool-output-denied' || (chunk.type === 'tool-output-error' && !this.#calls.runs(chunk.toolCallId))
    const lost = calls.filter(call => isRefusal && call.started && call.id === chunk.toolCallId)
    this.#hasLostCall ||= lost.length > 0
    return this.#calls.rewrite(abandon(lost)[0] ?? chunk)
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

  /** The tools of a step begin in one commit, so that after a crash either all of them run again, or none has run. */
  async #beginExecutions(): Promise<void> {
    const begun = this.#executions.flatMap(waiting => {
      const call = this.#calls.begin(waiting.execution)
      return call ? { call, waiting } : []
    })
    if (begun.length === 0) return
    this.#isInPrelude = false
    this.#executions = this.#executions.filter(waiting => !begun.some(other => other.waiting === waiting))
    await this.recorder.save(begun.map(({ call }) => ({ type: 'tool-execution-start', toolCallId: call.id })))
    if (this.signal.aborted) return
    for (const { waiting } of begun) waiting.release()
  }

  /** Reports whether the model is asked after the resumed calls. Otherwise it ends the pass. */
  async #decide(): Promise<boolean> {
    this.#isDecided = true
    await this.recorder.save()
    if (this.#hasLostCall || !(await this.resumption.mayAskModel())) this.#pause()
    return !this.isPaused
  }
}

function toResult({ toolOutput: { type, toolCallId, output } }: ExecutionEnd): Chunk {
  if (type !== 'tool-result') return { type: 'tool-output-error', toolCallId, errorText: toolErrorText }
  return { type: 'tool-output-available', toolCallId, output: throughJSON(output ?? null) }
}
