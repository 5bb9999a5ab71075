// Runs the requests of balancer_test.go, one for each line of standard input.
import { createInterface } from 'node:readline'
import { backEnd } from '../../sdk/typescript/dist/backend.js'
import { connect } from '../../sdk/typescript/dist/client.js'

const { CLIENT, BATON_NODES, SESSION } = process.env
const isUser = CLIENT === 'user'
const client = isUser ? connect({ nodes: BATON_NODES, credentials: 'ada' }) : backEnd()
const session = client.session(SESSION)

for await (const line of createInterface({ input: process.stdin })) {
  const { kind, method, input, cancelMs } = JSON.parse(line)
  // A user's call with an idempotency key goes over HTTP.
  const options = { signal: cancelMs ? AbortSignal.timeout(cancelMs) : undefined }
  if (isUser && kind === 'call') options.idempotencyKey = crypto.randomUUID()
  const result = await session[kind](method, input, options).catch(error => ({ error: String(error) }))
  console.log(JSON.stringify(result))
}
