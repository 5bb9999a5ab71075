// express-rate-limit with rate-limit-redis: two requests a minute. Prints the answers to three.
import express from 'express'
import { rateLimit } from 'express-rate-limit'
import { RedisStore } from 'rate-limit-redis'
import { createClient } from 'redis'
const client = await createClient({ url: 'redis://' + process.argv[2] }).connect()
const store = new RedisStore({ sendCommand: (...args) => client.sendCommand(args) })
const app = express()
app.use(rateLimit({ windowMs: 60_000, limit: 2, store }))
app.get('/', (req, res) => res.send('hello'))
const server = app.listen(0, '127.0.0.1', async () => {
  for (let i = 0; i < 3; i++)
    console.log((await fetch(`http://127.0.0.1:${server.address().port}/`)).ok ? 'allowed' : 'refused')
  process.exit()
})
