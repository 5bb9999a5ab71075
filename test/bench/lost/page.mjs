// A page with one session. It writes once for each line of its input, and then prints a line.
import { createInterface } from 'node:readline'

// A stack would quote the whole client, which is its own URL.
process.on('uncaughtException', error => {
  console.error(`the page has failed: ${error.code}: ${error.message}`)
  process.exit(1)
})

const [node, id] = process.argv.slice(1)
const source = await (await fetch(`${node}/baton.js`)).text()
const { connect, Keys } = await import(`data:text/javascript,${encodeURIComponent(source)}`)
const client = connect({ nodes: [node] })
const options = { ttlSeconds: 60 }
const session = await client.create({ id, ...options })
await session.join()
for await (const _ of createInterface({ input: process.stdin })) console.log(await new Keys(session).incr('count'))
