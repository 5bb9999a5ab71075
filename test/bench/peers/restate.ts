import { createServer } from 'node:http2'
import { createEndpointHandler, object, type ObjectContext } from '@restatedev/restate-sdk'

async function add(context: ObjectContext, amount: number): Promise<number> {
  const total = amount + ((await context.get<number>('total')) ?? 0)
  context.set('total', total)
  return total
}

// Like Baton, it keeps a key for ten minutes, and no journal of a finished call.
const counter = object({
  name: 'counter',
  handlers: { add },
  options: { idempotencyRetention: { minutes: 10 }, journalRetention: 0 },
})

// The SDK's own server would listen on all interfaces.
const server = createServer(createEndpointHandler({ services: [counter] }))
server.listen({ host: '127.0.0.1', port: Number(process.env.PORT) }, () => console.log('app is ready'))
