// Gives each tool call an id that is unique in its step, and each effect an idempotency key.
import { createHash } from 'node:crypto'
import { isDeepEqualData, type ToolSet } from 'ai'
import { type Chunk, isResult, throughJSON } from '../chunks.js'

/** A tool call as the AI SDK passes it to a tool. */
export interface Execution {
  toolCall: { toolCallId: string; toolName: string; input: unknown }
  messages: object
}

export interface Call {
  /**
   * `given` is the model provider's id for the tool call, and `id` is the stored one. They differ if the provider uses
   * an id twice in a step.
   */
  given: string
  id: string
  toolName?: string
  input?: unknown
  state: 'streaming' | 'complete' | 'running' | 'ended'
}

/** The turn of each step whose tools have started, by the `messages` array that the AI SDK passes to those tools. */
const turns = new WeakMap<object, string>()

/**
 * Returns the key of one effect in the running turn, as in `idempotencyKeyOf(options, 'refund', order)`. `options` is the
 * second argument of the tool's `execute`.
 *
 * A turn is the answer to one message, with its retries and regenerations. Equal arguments give one key throughout the
 * turn, and any other turn has other keys. To have an effect twice in one turn, add a part that tells the two apart.
 *
 * The key has 32 hexadecimal digits. Throws a TypeError without the name of an effect, or unless `streamText` got all
 * the options that `defineChat` passes to your function, as in `streamText({ ...turn, model, tools })`.
 */
export function idempotencyKeyOf(options: { messages: object }, effect: string, ...parts: (string | number)[]): string {
  if (!effect || ![effect, ...parts].every(part => ['string', 'number'].includes(typeof part)))
    throw new TypeError(
      "name the effect and what it acts on, in strings or numbers: idempotencyKeyOf(options, 'refund', order)",
    )
  const turn = turns.get(options.messages)
  if (turn === undefined)
    throw new TypeError(
      'this tool call has no key: pass all of turn to streamText, and await turn.onToolExecutionStart in your own',
    )
  return createHash('sha256')
    .update(JSON.stringify([turn, effect, ...parts.map(String)]))
    .digest('hex')
    .slice(0, 32)
}

export class StepCalls {
  /** The tools that the model may call in the current step. Undefined until the AI SDK has reported them to `onStepStart`. */
  tools: ToolSet | undefined
  #calls: Call[]

  /** `resumed` are the tool calls left from before a crash or an approval. They run before the next model step. */
  constructor(
    resumed: readonly Pick<Call, 'id'>[],
    private readonly turn: string,
  ) {
    this.#calls = resumed.map(({ id }) => ({ given: id, id, state: 'complete' }))
  }

  get isRunning(): boolean {
    return this.#calls.some(call => call.state === 'running')
  }

  /** Reports whether the tool call with this id has started executing, and has no result yet. */
  runs(toolCallId: string): boolean {
    return this.#find(toolCallId, 'running') !== undefined
  }

  /**
   * Tracks the tool call that a chunk belongs to, and returns the chunk to store, with the call's unique id.
   */
  rewrite(chunk: Chunk): Chunk {
    if (chunk.type === 'start-step') this.#calls = []
    if (!('toolCallId' in chunk) || ('providerExecuted' in chunk && chunk.providerExecuted)) return chunk
    const given = chunk.toolCallId
    if (chunk.type === 'tool-input-start') return { ...chunk, toolCallId: this.#add(given).id }
    if (chunk.type === 'tool-input-available' || chunk.type === 'tool-input-error') {
      const call = this.#find(given, 'streaming') ?? this.#add(given)
      Object.assign(call, {
        toolName: chunk.toolName,
        input: chunk.input,
        state: isResult(chunk) ? 'ended' : 'complete',
      })
      if (chunk.type === 'tool-input-error') return { ...chunk, toolCallId: call.id }
      const tool = this.tools?.[chunk.toolName]
      return { ...chunk, toolCallId: call.id, runsInPage: tool && tool.execute == null }
    }
    const isOutput = chunk.type === 'tool-output-available' || chunk.type === 'tool-output-error'
    const call =
      (isOutput ? this.#find(given, 'running') : undefined) ?? this.#calls.findLast(other => other.given === given)
    if (call && isResult(chunk)) call.state = 'ended'
    return { ...chunk, toolCallId: call?.id ?? given }
  }

  /**
   * Marks a tool call as running, and returns it. Returns undefined if the call must wait: its chunk has not been read
   * from the stream yet, or another call with the same id is running: ai 7.1.5 would pair the input of one with the
   * result of the other.
   */
  begin({ toolCall: { toolCallId, toolName, input }, messages }: Execution): Call | undefined {
    const candidates = this.#calls.filter(call => call.given === toolCallId && call.state === 'complete')
    const isSame = (call: Call) => call.toolName === toolName && isDeepEqualData(call.input, throughJSON(input))
    const call = (candidates.length > 1 && candidates.find(isSame)) || candidates[0]
    if (!call || this.runs(toolCallId)) return undefined
    call.state = 'running'
    turns.set(messages, this.turn)
    return call
  }

  #find(given: string, state: Call['state']): Call | undefined {
    return this.#calls.find(call => call.given === given && call.state === state)
  }

  #add(given: string): Call {
    let id = given
    for (let n = 2; this.#calls.some(call => call.id === id); n++) id = `${given}_${n}`
    const call: Call = { given, id, state: 'streaming' }
    this.#calls.push(call)
    return call
  }
}
