// express-session with connect-redis and node-redis. See app in middleware_test.go.
import express from 'express'
import session from 'express-session'
import { RedisStore } from 'connect-redis'
import { createClient } from 'redis'
const [, , port, ttl, setup, redirect] = process.argv
const app = express()
const before = { secret: 's', resave: false, saveUninitialized: false, rolling: true, cookie: { maxAge: ttl * 1000 } }
await eval(`(async () => { ${setup} })()`)
app.get('/', (req, res) => res.send(`${req.session.user ?? 'nobody'} ${req.session.n ?? 0}`))
app.get('/login', (req, res, next) =>
  req.session.regenerate(e => {
    if (e) return next(e)
    req.session.user = 'ada'
    eval(redirect)
  }),
)
app.get('/write', (req, res, next) => {
  req.session.n = (req.session.n ?? 0) + 1
  eval(redirect)
})
let release
app.get('/slow', (req, res) => {
  req.session.n = -1
  release = () => res.send('stored')
})
app.get('/is-slow', (req, res) => res.send(String(release !== undefined)))
app.get('/release', (req, res) => res.send(String(release() && 'released')))
app.get('/logout', (req, res, next) => req.session.destroy(e => (e ? next(e) : res.redirect('/'))))
app.listen(port, '127.0.0.1')
