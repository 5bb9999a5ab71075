// A scripted model for the AI SDK, and a chat that uses it.
import { isStepCount, streamText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { defineChat } from 'baton-sdk/ai'
import { z } from 'zod'

const usage = { inputTokens: {}, outputTokens: {} }

/**
 * Returns a chat whose model takes its steps from `steps`. A step is a list of words, of tool calls `{ tool, input }`, of errors, and of
 * functions that the model awaits. `prompts` has what the model was asked, and `runs` the ids of the tool calls that have begun.
 */
export function scriptedChat(options) {
  const script = { steps: [], prompts: [], runs: [], requests: [], execute: () => 'done' }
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
    for (const { tool, input = {} } of used) yield { type: 'tool-call', toolCallId: `call${++calls}`, toolName: tool, input: JSON.stringify(input) }
    yield { type: 'finish', finishReason: { unified: used.length > 0 ? 'tool-calls' : 'stop' }, usage }
  }
  const model = new MockLanguageModelV4({
    async doStream({ prompt }) {
      script.prompts.push(prompt.map(({ content }) => content.map(part => part.text ?? part.output?.value ?? part.output?.type ?? part.toolName).join('+')))
      return { stream: ReadableStream.from(write(script.steps.shift())) }
    },
  })
  const inputSchema = z.looseObject({}), execute = (input, { toolCallId }) => script.runs.push(toolCallId) && script.execute(input)
  const tools = { look: tool({ inputSchema, execute }), pay: tool({ inputSchema, execute }), locate: tool({ inputSchema }) }
  const chat = defineChat((turn, request) => {
    script.requests.push(request)
    return streamText({ ...turn, model, tools, toolApproval: { pay: 'user-approval' }, stopWhen: isStepCount(9), onError() {} })
  }, options)
  return Object.assign(script, { chat })
}

/** Returns a function that never returns. Its `reached` resolves once it has been called, and `release` lets it return after all. */
export function barrier() {
  const stop = () => (stop.reach(), stop.released)
  stop.reached = new Promise(resolve => { stop.reach = resolve })
  stop.released = new Promise(resolve => { stop.release = resolve })
  return stop
}

/** Returns a line for each message. */
export const summarize = messages => messages.map(({ parts }) =>
  parts.map(part => part.type === 'step-start' ? '|' : part.text ?? `<${part.type.slice(5)} ${part.output ?? part.state}>`).join(''))
