import { list, relay, shape, type TxOf, type ViewOf } from 'baton-sdk'

export const data = {
  state: { count: 0 },
  collections: { messages: list<string>() },
  topics: { said: shape<string>() },
  signals: { cursor: relay<number>() },
  memory: () => ({ last: '' }),
}

export function say(tx: TxOf<typeof data>, text: string) {
  tx.messages.append((tx.memory.last = text))
  tx.push('said', text)
  // @ts-expect-error: wrong value
  tx.push('said', 1)
  // @ts-expect-error: not a field of the memory
  tx.memory.first = text
  return ++tx.state.count
}

export const history = (view: ViewOf<typeof data>) => view.messages.read({ limit: 50 })
