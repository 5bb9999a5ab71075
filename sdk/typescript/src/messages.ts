import type { NewSession, SendOptions } from './context.js'
import type { SessionType } from './define.js'
import { encode, withMember } from './json.js'
import { InvalidValueError } from './refusals.js'

/**
 * Returns the result of `tx.send`: a proxy with one function for each call of the receiver. Each function encodes a
 * message as JSON text, and passes it to `add`. If the receiver's `type` is given, a call that the type lacks throws a
 * TypeError.
 */
export function messagesTo(
  type: SessionType | undefined,
  to: string,
  options: SendOptions | undefined,
  add: (text: string) => void,
): object {
  if (typeof to !== 'string' || to === '')
    throw new InvalidValueError("send needs the receiver's id, such as lobby:main")
  const open = options?.open ? encodeOpen(options.open === true ? {} : options.open) : undefined
  return new Proxy(
    {},
    {
      get: (_, name) =>
        typeof name === 'symbol' || name === 'then' || name === 'toJSON'
          ? undefined
          : (input?: unknown) => {
              if (type && !type.calls.has(name)) throw new TypeError(`the type of ${to} has no call "${name}"`)
              add(withMember({ to, name, open }, 'input', encode(input, "the message's input")))
            },
    },
  )
}

function encodeOpen(session: NewSession): object {
  if ('ttlSeconds' in session)
    throw new InvalidValueError("remove ttlSeconds from open: the receiver's type sets its TTL")
  return { identity: session.identity, shared: true }
}
