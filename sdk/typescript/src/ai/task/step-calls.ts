// Gives each tool call an id that is unique in its step, and an idempotency key.
import { createHash, randomUUID } from 'node:crypto'
import { isDeepEqualData, type ToolSet } from 'ai'
import { type CallChunk, type Chunk, isResult, throughJSON } from '../chunks.js'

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
  key: string
  toolName?: string
  input?: unknown
  state: 'streaming' | 'complete' | 'running' | 'ended'
}

/**
 * The idempotency keys of started tool calls, by step and `toolCallId`. A step is identified by the `messages` array
 * that the AI SDK passes to its tools.
 */
const keys = new WeakMap<object, Map<string, string>>()

/**
 * Returns the idempotency key of a tool call. Pass it the second argument of the tool's `execute`. The key is the same
 * for each call of this tool with an equal input, until the chat has a result for it. A thrown error is no result, and
 * `regenerate` takes results back. Throws a TypeError unless `streamText` got all the
 * options that `defineChat` passes to your function, as in `streamText({ ...turn, model, tools })`.
 */
export function idempotencyKeyOf({ toolCallId, messages }: { toolCallId: string; messages: object }): string {
  const key = keys.get(messages)?.get(toolCallId)
  if (key === undefined)
    throw new TypeError(
      'this tool call has no key: pass all of turn to streamText, and await turn.onToolExecutionStart in your own',
    )
  return key
}

export class StepCalls {
  /** The tools that the model may call in the current step. Undefined until the AI SDK has reported them to `onStepStart`. */
  tools: ToolSet | undefined
  #calls: Call[]

  /**
   * `resumed` are the tool calls left from before a crash or an approval, with their idempotency keys. They run before
   * the next model step. `pendingKeys` returns the keys for which the chat has no result.
   */
  constructor(
    resumed: readonly Pick<Call, 'id' | 'key'>[],
    private readonly pendingKeys: () => readonly string[],
  ) {
    this.#calls = resumed.map(({ id, key }) => ({ given: id, id, key, state: 'complete' }))
  }

  get isRunning(): boolean {
    return this.#calls.some(call => call.state === 'running')
  }

  /** Reports whether the tool call with this id has started executing, and has no result yet. */
  runs(toolCallId: string): boolean {
    return this.#find(toolCallId, 'running') !== undefined
  }

  /**
   * Tracks the tool call that a chunk belongs to, and returns the chunk to store, with the call's unique id and
   * idempotency key.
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
      call.key = this.#chooseKey(chunk)
      const tool = this.tools?.[chunk.toolName]
      return { ...chunk, toolCallId: call.id, idempotencyKey: call.key, runsInPage: tool && tool.execute == null }
    }
    const isOutput = chunk.type === 'tool-output-available' || chunk.type === 'tool-output-error'
    const call =
      (isOutput ? this.#find(given, 'running') : undefined) ?? this.#calls.findLast(other => other.given === given)
    if (call && isResult(chunk)) call.state = 'ended'
    return { ...chunk, toolCallId: call?.id ?? given }
  }

  /**
   * Marks a tool call as running, and returns it. Returns undefined if the call must wait: its chunk has not been read
   * from the stream yet, or another call with the same id is running, and their results could not be told apart.
   */
  begin({ toolCall: { toolCallId, toolName, input }, messages }: Execution): Call | undefined {
    const candidates = this.#calls.filter(call => call.given === toolCallId && call.state === 'complete')
    const isSame = (call: Call) => call.toolName === toolName && isDeepEqualData(call.input, throughJSON(input))
    const call = (candidates.length > 1 && candidates.find(isSame)) || candidates[0]
    if (!call || this.runs(toolCallId)) return undefined
    call.state = 'running'
    keys.set(messages, (keys.get(messages) ?? new Map()).set(toolCallId, call.key))
    return call
  }

  /** Returns the oldest pending key of an equal call that no call of this step has, or else a new key. */
  #chooseKey({ toolName, input }: CallChunk): string {
    const digest = sha256(JSON.stringify([toolName, input], sortFields))
    const isFree = (key: string) => !this.#calls.some(call => call.key === key)
    return this.pendingKeys().find(key => key === stamp(key, digest) && isFree(key)) ?? stamp(randomUUID(), digest)
  }

  #find(given: string, state: Call['state']): Call | undefined {
    return this.#calls.find(call => call.given === given && call.state === state)
  }

  #add(given: string): Call {
    let id = given
    for (let n = 2; this.#calls.some(call => call.id === id); n++) id = `${given}_${n}`
    const call: Call = { given, id, key: '', state: 'streaming' }
    this.#calls.push(call)
    return call
  }
}

/** Replaces the last group of a UUID with a checksum of the others and of a call's digest, so that a key identifies its call. */
function stamp(uuid: string, digest: string): string {
  const random = uuid.slice(0, 24)
  return random + sha256(random + digest).slice(0, 12)
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}

function sortFields(_name: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}
