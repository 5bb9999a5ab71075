// A scripted model for the AI SDK, and a chat that uses it.
import { isStepCount, streamText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { defineChat, idempotencyKeyOf } from 'baton-sdk/ai'
import { z } from 'zod'

const usage = { inputTokens: { total: 7 }, outputTokens: {} }

/**
 * Returns a chat whose model takes its steps from `steps`. A step is a list of words, of tool calls `{ tool, input, id }`, of errors, and of
 * functions that the model awaits. `prompts` has what the model was asked, `runs` the ids of the tool calls that have begun, and `keys` their keys.
 */
export function scriptedChat(options) {
  const script = {
    steps: [],
    prompts: [],
    runs: [],
    keys: [],
    requests: [],
    execute: () => 'done',
    respond: streamText,
  }
  let calls = 0
  async function* write(step) {
    yield { type: 'text-start', id: 't' }
    for (const item of step) {
      if (typeof item === 'function') await item()
      else if (typeof item === 'string') yield { type: 'text-delta', id: 't', delta: item }
      else if (item instanceof Error) yield { type: 'error', error: item }
    }
    yield { type: 'text-end', id: 't' }
    const used = step.filter(item => item.tool)
    for (const { tool, input = {}, id } of used)
      yield { type: 'tool-call', toolCallId: id ?? `call${++calls}`, toolName: tool, input: JSON.stringify(input) }
    yield { type: 'finish', finishReason: { unified: used.length > 0 ? 'tool-calls' : 'stop' }, usage }
  }
  const model = new MockLanguageModelV4({
    async doStream({ prompt }) {
      script.prompts.push(
        prompt.map(({ content }) =>
          content
            .map(
              part =>
                part.text ??
                part.output?.value ??
                part.output?.type ??
                part.toolName ??
                `${part.data.data.length} characters`,
            )
            .join('+'),
        ),
      )
      return { stream: ReadableStream.from(write(script.steps.shift())) }
    },
  })
  const inputSchema = z.looseObject({})
  const execute = (input, options) => {
    script.runs.push(options.toolCallId)
    script.keys.push(idempotencyKeyOf(options, 'run', input.effect ?? input.n ?? options.toolCallId))
    return script.execute(input)
  }
  const tools = {
    look: tool({ inputSchema, execute }),
    pay: tool({ inputSchema, execute }),
    locate: tool({ inputSchema }),
  }
  const chat = defineChat(
    (turn, request) => {
      script.requests.push(request)
      return script.respond({ ...turn, model, tools, toolApproval: { pay: 'user-approval' }, onError() {} }, request)
    },
    { stopWhen: isStepCount(9), ...options },
  )
  return Object.assign(script, { chat })
}

/** Returns a function that never returns. Its `reached` resolves once it has been called, and `release` lets it return after all. */
export function barrier() {
  const stop = () => (stop.reach(), stop.released)
  stop.reached = new Promise(resolve => {
    stop.reach = resolve
  })
  stop.released = new Promise(resolve => {
    stop.release = resolve
  })
  return stop
}

/** Returns a line for each message. */
export const summarize = messages =>
  messages.map(({ parts }) =>
    parts
      .map(part =>
        part.type === 'step-start' ? '|' : (part.text ?? `<${part.type.slice(5)} ${part.output ?? part.state}>`),
      )
      .join(''),
  )
