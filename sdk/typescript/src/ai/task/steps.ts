// Evaluates a chat's `stopWhen` conditions over the model steps of all attempts at an answer, so that a crash does not
// reset a step limit.
import type { StepResult, StopCondition } from 'ai'
import type { Placed } from '../chunks.js'
import type { StepUsage } from '../session/schema.js'

type Step = StepResult<any, any>

const noUsage = { inputTokens: 0, outputTokens: 0, totalTokens: 0, inputTokenDetails: {}, outputTokenDetails: {} }

export class StepBudget {
  /** `usages` is the token usage that earlier attempts have saved, and `conditions` is the chat's `stopWhen`. */
  constructor(
    private readonly usages: readonly StepUsage[],
    private readonly conditions: readonly StopCondition<any, any>[],
  ) {}

  get hasConditions(): boolean {
    return this.conditions.length > 0
  }

  /**
   * Reports whether a `stopWhen` condition is met. The conditions see the first `count` steps of the stored chunks
   * `own`, followed by the current run's steps `live`.
   */
  async isSpent(own: readonly Placed[], count: number, live: readonly Step[] = []): Promise<boolean> {
    const steps = [...this.#rebuild(own).slice(0, count), ...live]
    return steps.length > 0 && (await Promise.all(this.conditions.map(condition => condition({ steps })))).some(Boolean)
  }

  /**
   * Rebuilds the AI SDK's step results from stored chunks. Fields that cannot be derived from the chunks are missing or
   * empty.
   */
  #rebuild(own: readonly Placed[]): Step[] {
    const contents: any[][] = []
    for (const { chunk } of own) {
      if (chunk.type === 'start-step') contents.push([])
      const content = contents.at(-1) ?? []
      const call = content.findLast(
        part => part.type === 'tool-call' && 'toolCallId' in chunk && part.toolCallId === chunk.toolCallId,
      )
      if (chunk.type === 'text-delta') content.push({ type: 'text', text: chunk.delta })
      if (chunk.type === 'tool-input-available' || chunk.type === 'tool-input-error') {
        content.push({
          type: 'tool-call',
          toolCallId: chunk.toolCallId,
          toolName: chunk.toolName,
          input: chunk.input,
          dynamic: chunk.dynamic,
        })
      }
      if (chunk.type === 'tool-output-available' && !chunk.preliminary)
        content.push({ ...call, type: 'tool-result', output: chunk.output })
      if (chunk.type === 'tool-output-error') content.push({ ...call, type: 'tool-error', error: chunk.errorText })
    }
    const usageOf = (step: number) => this.usages.findLast(saved => saved.step === step)?.usage ?? noUsage
    return contents.map((content, step) => toStep(content, step, usageOf(step)))
  }
}

function toStep(content: any[], stepNumber: number, usage: object): Step {
  const partsOf = (type: string, isDynamic?: boolean) =>
    content.filter(part => part.type === type && (isDynamic ?? !!part.dynamic) === !!part.dynamic)
  return {
    stepNumber,
    content,
    usage,
    finishReason: 'tool-calls',
    text: partsOf('text')
      .map(part => part.text)
      .join(''),
    toolCalls: partsOf('tool-call'),
    staticToolCalls: partsOf('tool-call', false),
    dynamicToolCalls: partsOf('tool-call', true),
    toolResults: partsOf('tool-result'),
    staticToolResults: partsOf('tool-result', false),
    dynamicToolResults: partsOf('tool-result', true),
    response: { messages: [] },
  } as unknown as Step
}
