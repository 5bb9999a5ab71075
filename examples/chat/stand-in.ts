// A stand-in for a model, which answers requests to the Chat Completions API by a script.
import { setTimeout as sleep } from 'node:timers/promises'

interface Request {
  messages: { role: string; content: string | null }[]
}

const advice =
  'While I write this, reload the page, open it in a second tab, or kill a node or the app on the page of baton dev. ' +
  'The answer goes on. You can also ask me to read 20 lines of the log, or to restart the server.'

/** Returns the text of the next step, and its tool call. */
export function script({ messages }: Request): { text: string; call?: { name: string; arguments: string } } {
  const { role, content } = messages.at(-1)!,
    said = String(content),
    lines = /(\d+) lines/.exec(said)?.[1]
  if (role === 'tool') return { text: `The tool has returned ${said.length} characters. ${advice}` }
  if (lines) return { text: 'Let me read the log.', call: { name: 'readLog', arguments: `{"lines":${lines}}` } }
  if (/restart/i.test(said)) return { text: 'That needs your approval.', call: { name: 'restart', arguments: '{}' } }
  return { text: `You said "${said}", but I am no model: set OPENAI_API_KEY or OPENAI_BASE_URL for one. ${advice}` }
}

/** Streams the next step, and waits for `pause` before each word. */
export function standIn(request: Request, pause = (_word: string): Promise<unknown> => sleep(120)): Response {
  const { text, call } = script(request)
  const event = (delta: object, finish_reason: string | null = null) =>
    Buffer.from(`data: ${JSON.stringify({ choices: [{ index: 0, delta, finish_reason }] })}\n\n`)
  async function* events() {
    for (const word of text.split(/(?<= )/)) {
      await pause(word)
      yield event({ content: word })
    }
    if (call)
      yield event({ tool_calls: [{ index: 0, id: `call_${crypto.randomUUID()}`, type: 'function', function: call }] })
    yield event({}, call ? 'tool_calls' : 'stop')
    yield Buffer.from('data: [DONE]\n\n')
  }
  return new Response(events() as any, { headers: { 'content-type': 'text/event-stream' } })
}
