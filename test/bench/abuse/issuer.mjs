// An issuer of JSON Web Tokens.
import { generateKeyPairSync, sign } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** Returns the flags with which nodes accept a new key, and a function that signs a user's token with it. */
export function createIssuer() {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const dir = mkdtempSync(join(tmpdir(), 'baton-issuer-'))
  process.once('exit', () => rmSync(dir, { recursive: true }))
  const keyFile = join(dir, 'key.pem')
  writeFileSync(keyFile, publicKey.export({ type: 'spki', format: 'pem' }))
  const encode = value => Buffer.from(JSON.stringify(value)).toString('base64url')
  function tokenOf(user) {
    const now = Math.floor(Date.now() / 1000)
    const text = `${encode({ alg: 'ES256' })}.${encode({ sub: user, aud: 'bench', iat: now, exp: now + 3600 })}`
    return `${text}.${sign('sha256', Buffer.from(text), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`
  }
  return { flags: ['--set', 'auth=' + keyFile, '--set', 'auth-audience=bench'], tokenOf }
}
