// Makes a random script from a seed, and defines the edits that pages and handlers make. Positions are fractions of a length.
import * as Y from 'yjs'

export const maxBytes = 1_000_000

/** `ada`, `bob` and `far` write; `far` has no place on its WebSocket. `eve` views until she is promoted. `old` has an outdated schema. */
export const users = ['ada', 'bob', 'far', 'eve', 'old']

export class Random {
  constructor(seed) {
    this.state = seed
  }

  next() {
    let bits = (this.state = (this.state + 0x6d2b79f5) | 0)
    bits = Math.imul(bits ^ (bits >>> 15), bits | 1)
    bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61)
    return ((bits ^ (bits >>> 14)) >>> 0) / 2 ** 32
  }

  chance(probability) {
    return this.next() < probability
  }
  pick(list) {
    return list[Math.floor(this.next() * list.length)]
  }
}

/** The ways in which a handler's edit fails. The handler catches all but the last, and makes a further edit. */
export const failures = [
  'throws',
  'isAsync',
  'isDirect',
  'isTooDeep',
  'isTooLarge',
  'isInSubdoc',
  'isNested',
  'throwsLater',
]

export function makeScript(seed, length) {
  const random = new Random(seed),
    keepsDeleted = seed % 3 === 0,
    writers = users.slice(0, 3)
  let largeBytesLeft = 420_000,
    serial = 0

  function edit() {
    const kind = random.pick([
      'insert',
      'insert',
      'insert',
      'delete',
      'delete',
      'set',
      'set',
      'unset',
      'addBlock',
      'typeInBlock',
      'deleteBlock',
      'paste',
      'undo',
      'redo',
    ])
    const bytes = kind === 'paste' ? Math.min(random.pick([40_000, 135_000, 270_000]), largeBytesLeft) : 0
    largeBytesLeft -= bytes
    return {
      kind,
      at: random.next(),
      words: random.pick(['a', 'word ', 'é\r\n', '😀', '\ufeff']),
      key: random.pick(['x', 'y']),
      bytes,
      serial: ++serial,
    }
  }
  const some = make => Array.from({ length: random.pick([1, 2, 3]) }, make)
  const type = () => ({ kind: 'type', edits: some(() => ({ user: random.pick(users), ...edit() })) })
  const fail = () => ({
    kind: 'handle',
    failure: random.pick(failures),
    lost: [edit(), { ...edit(), kind: 'insert' }],
    edits: [edit()],
  })
  const steps = [
    type,
    type,
    type,
    type,
    type,
    type,
    fail,
    fail,
    () => ({ kind: 'handle', edits: some(edit) }),
    () => ({ kind: 'connect', user: random.pick(users), isOnline: random.chance(0.5) }),
    () => ({ kind: 'reload', user: random.pick(users), keepsDoc: random.chance(0.5) }),
    () => ({
      kind: 'overfill',
      user: random.pick(writers),
      wayOut: keepsDeleted ? 'undo' : random.pick(['undo', 'delete']),
    }),
    () => ({ kind: 'permit', mayWrite: random.chance(0.6) }),
    () => ({ kind: keepsDeleted ? 'saveVersion' : 'editSubdoc', user: random.pick(writers), serial: ++serial }),
    () => ({ kind: 'wait', ms: random.pick([3000, 20_000, 200_000]) }),
    () => ({ kind: 'deploy', isRollback: random.chance(0.5) }),
  ]
  const first = { kind: 'handle', edits: [{ ...edit(), kind: 'insert' }] }
  return { seed, keepsDeleted, steps: [first, ...Array.from({ length }, () => random.pick(steps)())] }
}

/** `history` is the UndoManager of a page. With `isInPlace`, a value is changed and set again without a copy. */
export function applyEdit(doc, { kind, at, words, key, bytes, serial, isInPlace }, history) {
  const text = doc.getText('text'),
    blocks = doc.getXmlFragment('blocks'),
    fields = doc.getMap('fields')
  const placeIn = ({ length }) => Math.floor(at * (length + 1)),
    itemOf = ({ length }) => Math.floor(at * length)
  switch (kind) {
    case 'insert':
      return text.insert(placeIn(text), words)
    case 'delete':
      return deleteCharacters(text, itemOf(text), Math.min(itemOf(text) + 3, text.length))
    case 'set': {
      const former = fields.get(key) ?? { list: [null, -1.5] },
        value = isInPlace ? former : structuredClone(former)
      value.list.push(serial)
      return fields.set(key, Object.assign(value, { secret: `secret<${serial}>`, bytes: new Uint8Array([serial]) }))
    }
    case 'unset':
      return fields.delete(key)
    case 'addBlock':
      return blocks.insert(placeIn(blocks), [new Y.XmlText(`secret<${serial}>`)])
    case 'typeInBlock':
      return blocks.get(itemOf(blocks))?.insert(0, words)
    case 'deleteBlock':
      return blocks.length > 0 && blocks.delete(itemOf(blocks))
    case 'paste':
      return doc.getMap('files').set(key, `secret<${serial}>${'p'.repeat(bytes)}`)
    default:
      return history?.[kind]()
  }
}

/**
 * Deletes a range, but never half of an emoji, because plain Yjs has no single result for that. Whether an undo or a saved
 * version still has the emoji depends on whether deletions arrive singly or merged (Yjs 13.6.33).
 */
function deleteCharacters(text, from, to) {
  const startOfCharacter = at => (text.toString().codePointAt(at - 1) > 0xffff ? at - 1 : at)
  const start = startOfCharacter(from)
  text.delete(start, startOfCharacter(to) - start)
}

export function contentOf(doc) {
  const blocks = doc
    .getXmlFragment('blocks')
    .toArray()
    .map(block =>
      block
        .toDelta()
        .map(({ insert }) => insert)
        .join(''),
    )
  const subdocs = [...doc.getMap('subdocs').keys()].sort(),
    ballast = doc.getText('ballast').length
  return {
    text: doc.getText('text').toString(),
    blocks,
    fields: doc.getMap('fields').toJSON(),
    files: doc.getMap('files').toJSON(),
    ballast,
    subdocs,
  }
}

/** Returns a page's document with its history. All ids are given, because they order concurrent edits. */
export function newPage(clientID, keepsDeleted, former) {
  const doc = new Y.Doc({ gc: !keepsDeleted })
  doc.clientID = clientID
  if (former) Y.applyUpdate(doc, Y.encodeStateAsUpdate(former), 'storage')
  const historyOf = name => new Y.UndoManager(doc.getText(name), { captureTimeout: 0 })
  return { doc, history: historyOf('text'), ballastHistory: historyOf('ballast') }
}

export const handlersClientID = 1000
