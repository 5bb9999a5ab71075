// The typed methods and topics of a Go application, whose values are JSON.
//
//   import { call, query, decodePush } from './typed.js'
//   const count = await call(session, 'add', { sku: 'tea' })
//   for await (const push of session) console.log(decodePush(push))

/** Calls a method, once, and returns its response. */
export const call = async (session, method, request = {}, options) => JSON.parse(await session.call(method, JSON.stringify(request), options))

/** Queries a read-only method, and returns its response. */
export const query = async (session, method, request = {}, options) => JSON.parse(await session.query(method, JSON.stringify(request), options))

/** Returns the topic and the value of a push, or {} if it is not a push of a JSON topic. */
export function decodePush(push) {
  const [, topic, value] = /^([\w.-]{1,64})\n(.*)$/s.exec(push) ?? []
  try {
    return { topic, value: JSON.parse(value) }
  } catch {
    return {}
  }
}
