#!/bin/bash
# Fastify 5.12.10 with @fastify/session 11.1.3: a customer opens a page that takes a while, and meanwhile puts a
# pen into the cart. Is it there?
#
# Seen in ten runs: the pen is gone. By its source the plugin saves the whole session at the end of each request,
# even a read-only request, unless `rolling` is false. So the slow page's old cart replaces the new cart.
# With `rolling: false` the pen stays, but then only changes extend a session.
#
# Needs npm on PATH. Fails if the pen is in the cart.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit fastify@5.12.10 @fastify/cookie@11.1.6 @fastify/session@11.1.3
npm ls --no-unicode | grep -e '-- '
cat >shop.mjs <<'J'
import Fastify from 'fastify'
import cookie from '@fastify/cookie'
import session from '@fastify/session'

async function customer(options) {
  const shop = Fastify()
  let opened, finish
  shop.register(cookie).register(session, { secret: 'an example of a secret, 32 bytes', cookie: { secure: false }, ...options })
  shop.get('/', async ({ session }) => ({ things: session.things }))
  shop.get('/offers', async () => { opened(); await new Promise(done => { finish = done }) })
  shop.post('/visit', async ({ session }) => { session.things = 0 })
  shop.post('/cart', async ({ session }) => { session.things++ })
  const cookies = {}
  const request = async (method, url) => {
    const answer = await shop.inject({ method, url, cookies })
    for (const { name, value } of answer.cookies) cookies[name] = value
    return answer
  }
  await request('POST', '/visit')
  const open = new Promise(done => { opened = done })
  const offers = request('GET', '/offers')
  await open
  await request('POST', '/cart')
  finish()
  await offers
  return (await request('GET', '/')).json().things
}
const things = await customer()
console.log(`things in the cart: ${things}, with rolling: false: ${await customer({ rolling: false })}`)
if (things === 1) console.log('CHANGED: the pen is in the cart')
process.exit(things === 1 ? 1 : 0)
J
timeout 60 node shop.mjs
