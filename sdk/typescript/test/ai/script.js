// Random conversations, and the model, tools and function of an app that plays them. The same code runs with and without Baton.
import { createHash } from 'node:crypto'
import { createUIMessageStream, isStepCount, streamText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { z } from 'zod'

const digest = (...values) => createHash('sha256').update(JSON.stringify(values)).digest()

/** Returns a number from 0 up to 1 that depends only on the arguments. */
export const draw = (...values) => digest(...values).readUInt32BE() / 2 ** 32

export const bytes = (size, name) => Buffer.alloc(size, digest(name)).toString('base64')

export const stopWhen = isStepCount(3)

/** Returns what a user does, in order. */
export function drawActions(seed, length) {
  let draws = 0
  const next = () => draw(seed, draws++)
  const pick = (...choices) => choices[Math.floor(next() * choices.length)]
  return Array.from({ length }, (_, n) => ({
    n,
    type: n === 0 ? 'send' : pick('send', 'send', 'send', 'send', 'edit', 'regenerate', 'continue', 'remove', 'clear'),
    target: next(),
    fileSize: pick(0, 0, 0, 300, 40_000, 40_000, 1_100_000),
    isRefusedOnce: next() < 0.12,
    plan: drawPlan(next, pick, n),
  }))
}

/** Returns the steps of the model for one question, and what the app's function does around them. */
function drawPlan(next, pick, n) {
  const repeatsIds = next() < 0.5
  const usesBudget = next() < 0.25 // it never waits for the page
  let items = 0
  const drawCall = i => {
    const name = usesBudget ? 'work' : pick('work', 'work', 'work', 'pay', 'pay', 'locate', 'broken')
    // Without Baton, a page's result overwrites the earlier calls with its id.
    const id = repeatsIds && name !== 'locate' ? `call_${i}` : `call_${n}_${items}`
    return {
      item: items++,
      call: name,
      id,
      approves: next() < 0.75,
      result: next() < 0.15 ? pick('image', 'rows') : 'short',
      writes: next() < 0.3,
    }
  }
  const drawStep = isLast => [
    { item: items++, say: true },
    ...(next() < 0.2 ? [{ item: items++, think: true }] : []),
    ...(next() < 0.2
      ? [
          { item: items++, mail: true },
          { item: items++, say: true },
        ]
      : []),
    ...(next() < 0.1 ? [{ item: items++, image: pick(2000, 1_200_000) }] : []),
    ...(isLast
      ? next() < 0.12
        ? [{ item: items++, error: true }]
        : []
      : Array.from({ length: pick(1, 1, 2, 3) }, (_, i) => drawCall(i))),
  ]
  const count = usesBudget ? 5 : pick(1, 2, 2, 3, 4, 5)
  return {
    steps: Array.from({ length: count }, (_, i) => drawStep(i === count - 1)),
    hasPrelude: next() < 0.5,
    throws: next() < 0.08,
    onEndIn: pick('nothing', 'wrapper', 'wrapper', 'result', 'result'),
  }
}

/** Returns what a prompt says, without the details in which the AI SDK's own two ways to a prompt differ. */
function summarize(prompt) {
  const summarizePart = part => {
    if (part.type === 'tool-result')
      return `${part.toolCallId} ${part.output.type === 'json' || part.output.type === 'text' ? JSON.stringify(part.output.value) : 'failed'}`
    return part.type === 'file' ? `file ${part.data.data.length}` : (part.text ?? JSON.stringify(part.input))
  }
  return prompt.flatMap(({ content }) => content.map(summarizePart)).sort()
}

/** One side of a comparison. `point(name)` is awaited wherever a crash may strike, and reports whether the model's response is cut off there. */
export class Player {
  /** The index of the user's present action. */
  action = 0
  modelRequests = 0
  /** The keys under which each effect has happened. */
  effects = new Map()

  constructor(actions, keyOf) {
    this.actions = actions
    this.keyOf = keyOf
  }

  #planOf(messages) {
    const text = messages.findLast(message => message.role === 'user')?.content.find(part => part.type === 'text').text
    return this.actions[Number(/\d+/.exec(text) ?? 0)].plan
  }

  #effect(item, key) {
    const name = `${this.action}/${item}`
    this.effects.set(name, (this.effects.get(name) ?? new Set()).add(key))
  }

  /** Returns the page's result of a call. */
  locate({ input: { item, result }, turn }) {
    this.#effect(item, `${turn} ${item}`)
    return resultOf(result, item)
  }

  /** Counts a run of the provider's tool, which has no key. */
  countMail(toolCallId) {
    this.#effect(toolCallId, crypto.randomUUID())
  }

  /** Is the function of the app. Without Baton, a route with `onEnd` needs `originalMessages` to go on after an approval. */
  respond(turn, point, originalMessages) {
    const plan = this.#planOf(turn.messages)
    if (plan.throws) {
      this.modelRequests++ // it may have paid for something
      throw new Error('private')
    }
    const onEndIn = place => plan.onEndIn === place && { onEnd() {}, originalMessages }
    return createUIMessageStream({
      ...onEndIn('wrapper'),
      execute: ({ writer }) => {
        if (plan.hasPrelude) writer.write({ type: 'data-source', data: 'handbook' })
        if (plan.hasPrelude) writer.write({ type: 'data-notice', data: 'transient secret', transient: true })
        const execute = async ({ item, result, writes, name }, options) => {
          if (writes) writer.write({ type: 'data-progress', data: item })
          this.#effect(item, this.keyOf(options, 'work', item))
          await point(`tool ${item}`)
          if (name === 'broken') throw new Error('out of order')
          return resultOf(result, item)
        }
        const inputSchema = z.looseObject({})
        const tools = {
          work: tool({ inputSchema, execute }),
          broken: tool({ inputSchema, execute }),
          pay: tool({ inputSchema, execute }),
          locate: tool({ inputSchema }),
        }
        const model = new MockLanguageModelV4({
          doStream: async ({ prompt }) => ({ stream: ReadableStream.from(this.#play(plan, prompt, point)) }),
        })
        const result = streamText({ ...turn, model, tools, toolApproval: { pay: 'user-approval' }, onError() {} })
        writer.merge(
          result.toUIMessageStream({
            ...onEndIn('result'),
            messageMetadata: ({ part }) =>
              part.type === 'finish' || part.type === 'start' ? { model: 'mock' } : undefined,
          }),
        )
      },
    })
  }

  /** Goes on after the last item that the prompt has. Its first words depend on the whole prompt. */
  async *#play(plan, prompt, point) {
    this.modelRequests++
    const answer = prompt
      .slice(prompt.findLastIndex(message => message.role === 'user') + 1)
      .filter(message => message.role === 'assistant')
    const done = Math.max(
      -1,
      ...answer
        .flatMap(({ content }) => content)
        .map(part => part.input?.item ?? Number(/^item (\d+)/.exec(part.text)?.[1] ?? -1)),
    )
    const step = plan.steps.find(items => items.some(({ item, say }) => say && item > done)) ?? [
      { item: done + 1, say: true },
    ]
    const finish = unified => ({
      type: 'finish',
      finishReason: { unified },
      usage: { inputTokens: { total: 1 }, outputTokens: { total: 1 } },
    })
    for (const { item, say, think, mail, image, error, call, id, approves, result, writes } of step.filter(
      ({ item }) => item > done,
    )) {
      const type = think ? 'reasoning' : 'text'
      if (say || think) {
        yield { type: `${type}-start`, id: `p${item}` }
        yield { type: `${type}-delta`, id: `p${item}`, delta: `item ${item} ` }
        if (await point(`word ${item}`)) return yield finish('interrupted')
        yield {
          type: `${type}-delta`,
          id: `p${item}`,
          delta: item === step[0].item ? digest(summarize(prompt)).toString('hex', 0, 4) : 'more',
        }
        yield { type: `${type}-end`, id: `p${item}` }
      }
      if (mail) {
        const sent = { toolCallId: `mail_${item}`, toolName: 'mail', dynamic: true }
        yield { type: 'tool-call', ...sent, input: JSON.stringify({ item }), providerExecuted: true }
        yield { type: 'tool-result', ...sent, result: 'sent' }
        await point(sent.toolCallId, true)
      }
      if (image) yield { type: 'file', mediaType: 'image/png', data: { type: 'data', data: bytes(image, item) } }
      if (error) yield { type: 'error', error: new Error('private') }
      if (call)
        yield {
          type: 'tool-call',
          toolCallId: id,
          toolName: call,
          input: JSON.stringify({ item, name: call, approves, result, writes }),
        }
    }
    yield finish(step.some(({ error }) => error) ? 'error' : step.some(({ call }) => call) ? 'tool-calls' : 'stop')
  }
}

function resultOf(kind, item) {
  if (kind === 'image') return { content: [{ type: 'image', data: bytes(1_100_000, item) }] }
  return kind === 'rows'
    ? Array.from({ length: 11_000 }, (_, i) => `row ${i} of ${item} `.padEnd(100, '.'))
    : `result ${item}`
}
