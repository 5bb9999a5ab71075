// @fastify/session with connect-redis. See app in middleware_test.go.
import cookie from '@fastify/cookie'
import session from '@fastify/session'
import { RedisStore } from 'connect-redis'
import fastify from 'fastify'
import { createClient } from 'redis'
const [, , port, , setup] = process.argv
const client = await createClient({ url: process.env.REDIS_URL }).on('error', console.error).connect()
const app = fastify().register(cookie)
const before = { secret: 's'.repeat(32), saveUninitialized: false, cookie: { secure: false } }
await eval(`(async () => { ${setup} })()`)
app.get('/', async req => `${req.session.user ?? 'nobody'} ${req.session.n ?? 0}`)
app.get('/:action', async (req, reply) => {
  if (req.params.action === 'login') req.session.user = 'ada'
  if (req.params.action === 'write') req.session.n = (req.session.n ?? 0) + 1
  if (req.params.action === 'logout') await req.session.destroy()
  return reply.redirect('/')
})
await app.listen({ port, host: '127.0.0.1' })
