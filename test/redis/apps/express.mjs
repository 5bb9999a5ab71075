// express-session with connect-redis and node-redis: PORT REDIS
import express from 'express'
import session from 'express-session'
import { RedisStore } from 'connect-redis'
import { createClient } from 'redis'
const [, , port, redis] = process.argv
const client = createClient({ url: 'redis://' + redis })
client.on('error', e => console.error('client:', e.message || e.code))
await client.connect()
const app = express()
app.use(
  session({
    store: new RedisStore({ client }),
    secret: 's',
    resave: false,
    saveUninitialized: false,
    cookie: { maxAge: 3600_000 },
  }),
)
app.get('/', (req, res) => res.send('hello ' + (req.session.user ?? 'anonymous')))
app.get('/login', (req, res, next) =>
  req.session.regenerate(e => {
    if (e) return next(e)
    req.session.user = 'ada'
    res.send('in')
  }),
)
app.get('/write', (req, res) => {
  req.session.n = (req.session.n ?? 0) + 1
  res.send('n ' + req.session.n)
})
app.get('/logout', (req, res, next) => req.session.destroy(e => (e ? next(e) : res.send('out'))))
app.use((e, req, res, next) => res.status(500).send('ERR ' + e.message))
app.listen(port, '127.0.0.1')
