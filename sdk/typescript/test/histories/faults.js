// Each entry takes one fix out of dist/client.js: a text that it has once, what replaces that text,
// and the complaint that the test must then make.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'

export const faults = {
  'an expired token is renewed only after a first attach': [
    'const renews = isOld || hasCode(error, "token_expired") ||',
    'const renews = this.#wasAccepted && (isOld || hasCode(error, "token_expired")) || this.#wasAccepted &&',
    /got .*'token_expired'/,
  ],
  'a refusal forgets the listeners': [
    'this.#listeners.blind();',
    'this.#listeners.blind(); if (error) setTimeout(() => this.#listeners.clear());',
    /what a listener sees: got/,
  ],
  'a call overtakes a new listener': ['return this.#pending.get(id);', 'return void 0;', /the pushes of a loop: got/],
  'a new attachment lacks the presence': [
    'if (this.#presence) this.#unsent.set("", this.#presence);',
    '',
    /what (a listener|the neighbour) sees: got/,
  ],
  'a new channel lacks the followed queries': [
    'if (query.channel !== channel)',
    'if (!query.channel)',
    /a followed query: got/,
  ],
  'a logout leaves the attachments': [
    'this.#login.watch(this.#logOut)',
    '() => {}',
    /a query has outlasted the logout/,
  ],
}

/** Returns the source of the client with a fault. */
export function sourceWith(name) {
  const [text, replacement] = faults[name],
    parts = readFileSync(new URL('../../dist/client.js', import.meta.url), 'utf8').split(text)
  assert.equal(parts.length, 2, `update the fault "${name}": the client must have its text once`)
  return parts.join(replacement)
}
