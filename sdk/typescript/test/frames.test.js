// The client against docs/protocol.json, which the Go side passes too.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Splitter } from '../dist/client/bytes.js'
import { errorOf } from '../dist/client/errors.js'
import { decodeFrame, encodeFrame } from '../dist/client/frames.js'

const read = path => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
const vectors = JSON.parse(read('docs/protocol.json')),
  proto = read('internal/wire/client.proto') + read('internal/wire/code.proto')
const camel = name => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())
const bytes = hex => new Uint8Array(Buffer.from(hex, 'hex'))

/** Gives the fields of a vector the names that they have in a message of client.proto. */
function named(message, fields) {
  const body = new RegExp(`^message ${message} \\{(?:\\}|[^]*?^\\})`, 'm').exec(proto)[0]
  return Object.fromEntries(
    Object.entries(fields).map(([number, value]) => {
      const [, type, name] = new RegExp(`(\\w+) (\\w+) = ${number};`).exec(body)
      const convert = v =>
        typeof v === 'object'
          ? named(type, v)
          : type === 'bool'
            ? Boolean(v)
            : type !== 'bytes'
              ? v
              : v.startsWith('0x')
                ? bytes(v.slice(2))
                : new TextEncoder().encode(v)
      return [camel(name), Array.isArray(value) ? value.map(convert) : convert(value)]
    }),
  )
}

// The client uses only some frames and fields.
function assertAgrees(got, want) {
  if (typeof want !== 'object' || want instanceof Uint8Array) return assert.deepEqual(got, want)
  for (const name in want) if (name in got) assertAgrees(got[name], want[name])
}

test('the frames of nodes are decoded', () => {
  const decoded = vectors.frames.filter(v => v.from !== 'client' && decodeFrame(bytes(v.hex)))
  for (const vector of decoded) {
    const [[kind, want]] = Object.entries(named('ServerFrame', vector.fields))
    assertAgrees(decodeFrame(bytes(vector.hex)), { ...want, kind })
  }
  assert.equal(new Set(decoded.map(v => v.kind)).size, 13)
  assert.throws(() => decodeFrame(bytes('0a')), RangeError)
})

test('the frames of clients are encoded', () => {
  const unused = ['close', 'standby', 'nearby', 'request.pushAck', 'hello.clusterId', 'open.clusterId']
  let encoded = 0
  for (const vector of vectors.frames.filter(v => v.from === 'client')) {
    const [[kind, fields]] = Object.entries(named('ClientFrame', vector.fields))
    if ([kind, ...Object.keys(fields).flatMap(name => [name, `${kind}.${name}`])].some(name => unused.includes(name)))
      continue
    assert.equal(Buffer.from(encodeFrame(kind, fields)).toString('hex'), vector.hex, vector.about)
    encoded++
  }
  assert.ok(encoded >= 8)
})

test('frames travel in any number of parts', () => {
  const splitter = new Splitter()
  assert.deepEqual(
    vectors.stream.messages.flatMap(hex => splitter.add(bytes(hex))),
    vectors.stream.frames.map(bytes),
  )
})

test('codes have the names of the file', () => {
  const known = Object.entries(vectors.codes)
    .map(([name, code]) => [name, errorOf({ code, message: '' }).code])
    .filter(([, got]) => !got.startsWith('code_'))
  for (const [name, got] of known) assert.equal(got, name)
  assert.ok(known.length > 55)
})
