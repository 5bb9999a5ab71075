// Writes sessions until standard input ends, then looks for each that was acknowledged: redis|baton
import { Redis } from 'ioredis'
const sleep = ms => new Promise(r => setTimeout(r, ms))
const connect = () =>
  process.argv[2] === 'baton'
    ? new Redis({ password: 'secret' })
    : new Redis({
        sentinels: [1, 2, 3].map(i => ({ host: '10.9.0.' + i, port: 26379 })),
        name: 'sessions',
        failoverDetector: !!process.env.DETECTOR,
      })
const client = connect()
client.on('error', () => {})
await client.ping()
const acknowledged = []
let failed = 0,
  pause = 0,
  last = performance.now(),
  stop = false
process.stdin
  .on('end', () => {
    stop = true
  })
  .resume()
await Promise.all(
  [0, 1, 2, 3].map(async w => {
    for (let i = 0; !stop; i++) {
      const key = `sess:${w}:${i}`
      try {
        await client.set(key, 'x'.repeat(300), 'EX', 3600)
        acknowledged.push(key)
        pause = Math.max(pause, performance.now() - last)
        last = performance.now()
      } catch {
        failed++
      }
      await sleep(2)
    }
  }),
)
const reader = connect() // the master may be another one
let lost = 0
for (let i = 0; i < acknowledged.length; i += 500) {
  const some = acknowledged.slice(i, i + 500)
  lost += some.length - (await reader.exists(...some))
}
console.log(
  JSON.stringify({ acknowledged: acknowledged.length, lost, failed, longest_pause_s: +(pause / 1000).toFixed(1) }),
)
process.exit()
