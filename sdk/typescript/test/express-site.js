// The site of test/logins, which describes its steps and its settings.
import { Readable } from 'node:stream'
import { promisify } from 'node:util'
import compression from 'compression'
import express from 'express'
import session from 'express-session'
import { backEnd } from '../dist/backend.js'
import { clearFormer, LoginStore } from '../dist/express.js'

const site = JSON.parse(process.env.SITE)
const options = {
  secret: 'cookie',
  name: 'session',
  resave: true,
  saveUninitialized: false,
  rolling: site.Idle > 0,
  cookie: site.IsBrowserCookie ? {} : { maxAge: (site.Idle || site.Lifetime) * 1000 },
}
const store = new LoginStore({
  client: backEnd({ nodes: site.Nodes, token: site.Token }),
  site: site.Site,
  independent: site.Independent ?? [],
  user: data => data.user,
  ttlSeconds: site.Idle || undefined,
  lifetimeSeconds: site.Idle > 0 ? site.Lifetime : undefined,
})
const formerStore = site.Redis ? await connectToRedis() : new session.MemoryStore()
let watching = 0

async function connectToRedis() {
  const former = await import('../../../test/redis/apps/former-store.mjs')
  return former.connectToRedis(site.Redis)
}

const call = (req, method) => promisify(req.session[method]).call(req.session)

const steps = {
  put: (req, name, value) => (req.session[name] = value),
  fill: (req, name, size) => (req.session[name] = 'x'.repeat(size)),
  delete: (req, name) => delete req.session[name],
  async renew(req) {
    const fields = { ...req.session }
    await call(req, 'regenerate')
    Object.assign(req.session, fields)
  },
  logout: req => call(req, 'destroy'),
  hurry: req => void req.session.destroy(), // a logout that does not wait
  save: req => call(req, 'save'),
  reload: req => call(req, 'reload').catch(() => {}),
  trysave: req => call(req, 'save').catch(() => {}),
  reject: req => req.res.status(401),
  remember: req => (req.session.cookie.maxAge = 365 * 86_400_000),
  wait: (_, gate) => fetch(site.Gates + gate),
  respond: req => new Promise(sent => req.res.on('finish', sent).end()),
  crash: req => new Promise(() => req.res.destroy()),
  stream: req => req.res.write(' '),
  async watch(req) {
    watching++
    await new Promise(ended => req.res.on('close', store.watch(req, ended)))
    watching--
  },
  cart: (req, count) => (req.session.cart = { 17: Number(count), others: [1, '1', true, null] }),
  import: async (req, live) => (req.imported = await store.import(formerStore, { live: Boolean(live) })),
  moveback: async (req, apply) =>
    (req.moved = await store.moveBack(formerStore, { apply: Boolean(apply), batonIsCurrent: true, exclusive: true })),
  clear: () => clearFormer(formerStore, { exclusive: true }),
  list: async (req, user) =>
    (req.logins = (await store.list(user, req)).map(l => ({ ...l, device: l.session.device }))),
  end: (_, user, id) => store.end(user, id),
  endall: (_, user) => store.endAll(user),
  endothers: (req, user) => store.endAll(user, { except: req }),
}

express()
  .use(compression({ filter: () => true }))
  .use(site.IsControl ? session({ ...options, store: formerStore }) : store.middleware(options))
  .get('/', async (req, res) => {
    for (const step of [req.query.do ?? []].flat()) {
      const [name, ...args] = step.split(' ')
      await steps[name](req, ...args)
    }
    if (res.writableEnded) return
    const { cookie, ...fields } = req.session ?? {}
    if (typeof fields.cart === 'object') fields.cart = JSON.stringify(fields.cart)
    const body = JSON.stringify({ fields, logins: req.logins, watching, imported: req.imported, moved: req.moved })
    if (req.query.do) res.end(body)
    else Readable.from([body, ' ', ' '.repeat(100_000), ' ']).pipe(res)
  })
  .use((error, _req, res, _next) => res.status(500).end(String(error)))
  .listen(site.Addr.split(':')[1], '127.0.0.1')
process.stdin.resume().on('end', () => process.exit())
