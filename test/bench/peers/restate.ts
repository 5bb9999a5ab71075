import { createServer } from 'node:http2'
import { createEndpointHandler, object, service, type Context, type ObjectContext } from '@restatedev/restate-sdk'

async function add(context: ObjectContext, amount: number): Promise<number> {
  const total = amount + ((await context.get<number>('total')) ?? 0)
  context.set('total', total)
  return total
}

// Like Baton, it keeps a key for ten minutes, and no journal of a finished call.
const options = { idempotencyRetention: { minutes: 10 }, journalRetention: 0 }

const counter = object({ name: 'counter', handlers: { add }, options })

async function run(context: Context): Promise<number> {
  let steps = 0
  while (steps < 10) await context.run(`step-${steps++}`, () => {})
  return steps
}

// A service is the cheapest durable way to run steps. Restate's type `workflow` adds a key, a lock and a retained result.
const steps = service({ name: 'steps', handlers: { run }, options })

// The SDK's own server would listen on all interfaces.
const server = createServer(createEndpointHandler({ services: [counter, steps] }))
server.listen({ host: '127.0.0.1', port: Number(process.env.PORT) }, () => console.log('app is ready'))
