import { setTimeout as sleep } from 'node:timers/promises'
import { PermanentError } from 'baton-sdk'
import OpenAI from 'openai'
import type { Message, Model, ToolCall } from './agent.ts'

const sendEmail = {
  name: 'send_email',
  description: 'Sends an email, after the user has approved it.',
  parameters: { type: 'object', required: ['to', 'text'], properties: { to: { type: 'string' }, text: { type: 'string' } } },
}

export function modelFromEnv(): Model {
  const { OPENAI_API_KEY: key, OPENAI_BASE_URL: url, OPENAI_MODEL: name } = process.env
  if (!key && !url) return scriptedModel(100)
  return openAIModel(new OpenAI({ apiKey: key || 'none', baseURL: url || undefined, maxRetries: 0 }), name || 'gpt-4o-mini')
}

/** Returns the model of that name at an OpenAI-compatible service. */
export function openAIModel(client: OpenAI, name: string): Model {
  return async function* (messages, draft, signal) {
    const continuation: Message[] = draft === '' ? [] : [
      { role: 'assistant', content: draft },
      { role: 'user', content: 'Your message was cut off. Continue exactly where it ends, and repeat nothing.' },
    ]
    const stream = await client.chat.completions.create({
      model: name, messages: [...messages, ...continuation], stream: true,
      tools: [{ type: 'function', function: sendEmail }], parallel_tool_calls: false,
    }, { signal }).catch(error => {
      throw error instanceof OpenAI.APIError && error.status < 500 && error.status !== 429 ? new PermanentError(error.message) : error
    })

    let toolCall: ToolCall | undefined
    for await (const { choices: [choice] } of stream) {
      if (choice?.delta.content) yield choice.delta.content
      for (const part of choice?.delta.tool_calls ?? []) {
        toolCall ??= { id: part.id ?? '', type: 'function', function: { name: part.function?.name ?? '', arguments: '' } }
        if (!part.index) toolCall.function.arguments += part.function?.arguments ?? ''
      }
      if (choice?.finish_reason) {
        if (toolCall) yield toolCall
        return
      }
    }
    throw new Error('the answer ended without a finish reason')
  }
}

/** Returns a model that answers without a service, with a pause before each token. */
export function scriptedModel(pauseMs: number): Model {
  return async function* (messages, draft, signal) {
    const last = messages[messages.length - 1]
    const mails = last.role === 'user' && /mail/i.test(last.content)
    const text = last.role === 'tool' ? last.content
      : mails ? 'May I send this?'
      : `No model is configured, so I count. Mention an email, and I will ask to send one. ${Array.from({ length: 200 }, (_, i) => i + 1).join(' ')}`
    for (const token of text.slice(draft.length).split(/(?<= )/)) yield await sleep(pauseMs, token, { signal })
    if (mails) yield { id: '1', type: 'function', function: { name: sendEmail.name, arguments: 'To ada@example.com: Hello!' } }
  }
}
