// The site. Only its store differs, which the argument names. It saves each change before it sends the page.
import { setTimeout as sleep } from 'node:timers/promises'
import { RedisStore } from 'connect-redis'
import express from 'express'
import session from 'express-session'
import { createClient, createSentinel } from 'redis'
import { LoginStore } from '../../../sdk/typescript/dist/express.js'

const { REDIS_URL, SENTINELS } = process.env
const logError = error => console.error(new Date().toISOString(), String(error))

/** As the class in docs/guides/redis-frameworks.md, this stores a loaded session only if it still exists. */
class GuideStore extends RedisStore {
  #loaded = new WeakSet()

  createSession(req, data) {
    const created = super.createSession(req, data)
    this.#loaded.add(created)
    return created
  }

  set(id, data, done) {
    const command = ['SET', this.prefix + id, JSON.stringify(data), 'EX', String(Math.max(this.getTTL(data), 1))]
    if (this.#loaded.has(data)) command.push('XX')
    this.write(command).then(() => done(), done)
  }

  write(command) {
    return SENTINELS ? this.client.sendCommand(false, command) : this.client.sendCommand(command)
  }
}

/** Repeats a failed attempt for 15 seconds, as Baton's store does. */
async function retry(attempt) {
  for (const end = Date.now() + 15_000; ; await sleep(100)) {
    try {
      return await attempt()
    } catch (error) {
      if (Date.now() > end) throw error
    }
  }
}

/** This retries, and takes a write for done only when a replica has it. No page waits for a longer TTL. */
class TunedStore extends GuideStore {
  write(command) {
    return retry(async () => {
      const pipeline = this.client.multi().addCommand(false, command).addCommand(false, ['WAIT', '1', '500'])
      const [, replicas] = await pipeline.execAsPipeline()
      if (replicas < 1) throw new Error('no replica has the write')
    })
  }

  get(id, done) {
    retry(() => this.client.get(this.prefix + id)).then(text => done(null, text && JSON.parse(text)), done)
  }

  destroy(id, done) {
    this.write(['DEL', this.prefix + id]).then(() => done(), done)
  }

  touch(id, data, done) {
    this.client.expire(this.prefix + id, this.getTTL(data)).catch(logError)
    done()
  }
}

function redisClient() {
  if (REDIS_URL) return createClient({ url: REDIS_URL })
  const sentinelRootNodes = SENTINELS.split(',').map(host => ({ host, port: 26379 }))
  return createSentinel({ name: 'logins', sentinelRootNodes, scanInterval: 1000 })
}

async function sessions(name) {
  const options = { secret: 'cookie', resave: false, saveUninitialized: false, cookie: { maxAge: 3_600_000 } }
  if (name === 'baton') return new LoginStore({ site: 'shop', user: login => login.user }).middleware(options)
  const client = redisClient().on('error', logError)
  await client.connect()
  const Store = name === 'redis-tuned' ? TunedStore : GuideStore
  return session({ ...options, store: new Store({ client }) })
}

const show = (req, res) => res.json({ user: req.session?.user, count: req.session?.count })
const saveAndShow = (req, res, next) => req.session.save(error => (error ? next(error) : show(req, res)))

const app = express()
app.use(await sessions(process.argv[2]))
app.get('/me', show)
app.get('/add', (req, res, next) => {
  if (!req.session.user) return show(req, res)
  req.session.count++
  saveAndShow(req, res, next)
})
app.get('/login', (req, res, next) =>
  req.session.regenerate(error => {
    if (error) return next(error)
    Object.assign(req.session, { user: req.query.user, count: 0 })
    saveAndShow(req, res, next)
  }),
)
app.get('/logout', (req, res, next) => req.session.destroy(error => (error ? next(error) : res.json({}))))
app.use((error, req, res, _next) => {
  logError(error)
  if (!res.headersSent) res.sendStatus(500)
})
app.listen(3000, '127.0.0.1').keepAliveTimeout = 120_000
