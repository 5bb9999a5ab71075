// Eight workers on one client count with INCR until standard input ends: ioredis|node-redis REDIS
const [, , name, redis] = process.argv
const errors = {}
let client
if (name === 'ioredis') {
  const { Redis } = await import('ioredis')
  client = new Redis('redis://' + redis)
} else {
  const { createClient } = await import('redis')
  client = createClient({ url: 'redis://' + redis })
}
client.on('error', () => {})
if (name === 'node-redis') await client.connect()
let sent = 0,
  ok = 0,
  longest = 0,
  stop = false
process.stdin
  .on('end', () => {
    stop = true
  })
  .resume()
await client.ping()
console.log('ready')
await Promise.all(
  Array.from({ length: 8 }, async (_, w) => {
    while (!stop) {
      const begun = performance.now()
      sent++
      try {
        await client.incr(name)
        await client.set(`${name}:${w}`, sent + '')
        ok++
      } catch (e) {
        errors[e.message] = (errors[e.message] ?? 0) + 1
      }
      longest = Math.max(longest, performance.now() - begun)
      await new Promise(done => setTimeout(done, 5))
    }
  }),
)
console.log(JSON.stringify({ sent, ok, counted: +(await client.get(name)), longest_ms: Math.round(longest), errors }))
process.exit()
