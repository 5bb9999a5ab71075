// An issuer of JSON Web Tokens.
import { generateKeyPairSync, sign } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'

/** Serves a key set, and returns the flags with which nodes accept it, and a function that signs a user's token. */
export async function startIssuer() {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const keys = JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'k', alg: 'ES256' }] })
  const server = createServer((_, response) => response.end(keys)).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const encode = value => Buffer.from(JSON.stringify(value)).toString('base64url')
  function tokenOf(user) {
    const now = Math.floor(Date.now() / 1000)
    const text = `${encode({ alg: 'ES256', kid: 'k' })}.${encode({ sub: user, aud: 'bench', iat: now, exp: now + 3600 })}`
    return `${text}.${sign('sha256', Buffer.from(text), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`
  }
  return { flags: ['--auth', `http://127.0.0.1:${server.address().port}/keys`, '--auth-audience', 'bench'], tokenOf }
}
