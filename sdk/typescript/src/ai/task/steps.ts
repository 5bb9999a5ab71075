// Lets `stopWhen` see the steps of earlier attempts.
import type { LanguageModelUsage, StepResult, StopCondition } from 'ai'
import type { TaskContext } from '../../index.js'
import { type Placed, throughJSON } from '../chunks.js'

type Step = StepResult<any, any>

const noUsage = { inputTokens: 0, outputTokens: 0, totalTokens: 0, inputTokenDetails: {}, outputTokenDetails: {} }

export class StepBudget {
  /** The usage of each step of the task, which its checkpoint keeps. */
  readonly #usages: (LanguageModelUsage | null)[]

  constructor(
    private readonly task: Pick<TaskContext, 'resume' | 'checkpoint'>,
    private readonly conditions: readonly StopCondition<any, any>[],
  ) {
    this.#usages = task.resume ?? []
  }

  get hasConditions(): boolean {
    return this.conditions.length > 0
  }

  /** Reports whether the model must stop after the first `count` steps in `own`, and the further ones in `live`. */
  async isSpent(own: readonly Placed[], count: number, live: readonly Step[] = []): Promise<boolean> {
    const steps = [...this.#rebuild(own).slice(0, count), ...live]
    if (live.length > 0) this.#keepUsages(steps)
    return steps.length > 0 && (await Promise.all(this.conditions.map(condition => condition({ steps })))).some(Boolean)
  }

  #keepUsages(steps: readonly Step[]): void {
    this.#usages.splice(0, Infinity, ...steps.map(({ usage }) => throughJSON({ ...usage, raw: undefined })))
    this.task.checkpoint(this.#usages).catch(() => {}) // the next write fails, too
  }

  /** Returns steps with the fields that their chunks give. */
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
    return contents.map((content, stepNumber) => toStep(content, stepNumber, this.#usages[stepNumber] ?? noUsage))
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
