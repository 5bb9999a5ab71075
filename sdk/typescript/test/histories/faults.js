// Each entry takes one fix out of dist/client.js: a text that it has once, and what replaces that text.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'

export const faults = {
  'a failed function for credentials is final': ['if (!error.retryable) throw error;', 'throw error;'],
  'an expired token is renewed only after a first attach': [
    'const renews = isOld || hasCode(error, "token_expired") ||',
    'const renews = this.#wasAccepted && (isOld || hasCode(error, "token_expired")) || this.#wasAccepted &&',
  ],
  'each attachment asks for a token': ['return this.#token ?? await (', 'this.#token = void 0; return await ('],
  'a refusal forgets the listeners': [
    'this.#listeners.blind();',
    'this.#listeners.blind(); if (error) setTimeout(() => this.#listeners.clear());',
  ],
  'a listener that throws silences the others': [
    'for (const listener of listeners) queueMicrotask(() => listeners.has(listener) && call(listener));',
    'queueMicrotask(() => listeners.forEach(call));',
  ],
  'a call overtakes a new listener': ['return this.#pending.get(id);', 'return void 0;'],
  'a presence keeps its page a member for ever': [
    'this.#sender.send(name, payload);',
    'this.#sender.send(name, payload); this.#reasons.add(attached);',
  ],
  'a page that returns at once leaves first': [
    'this.#detaches++;',
    'this.#detaches++; this.#sender.clearPresence(); this.#sender.flush(); this.#leave("guest");',
  ],
  'a new attachment lacks the presence': ['if (this.#presence) this.#unsent.set("", this.#presence);', ''],
  'a clean-up throws the last refusal': [
    '  clearPresence() {\n    this.#sender',
    '  clearPresence() {\n    if (this.#refusal) throw this.#refusal.error;\n    this.#sender',
  ],
  'a logout leaves the attachments': ['this.#login.watch(this.#logOut)', '() => {}'],
}

/** Returns the source of the client with a fault. */
export function sourceWith(name) {
  const [text, replacement] = faults[name],
    parts = readFileSync(new URL('../../dist/client.js', import.meta.url), 'utf8').split(text)
  assert.equal(parts.length, 2, `update the fault "${name}": the client must have its text once`)
  return parts.join(replacement)
}
