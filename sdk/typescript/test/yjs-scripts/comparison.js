// Runs a script on plain Yjs and on Baton, step by step, and compares them after each step.
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import * as Y from 'yjs'
import { Clock } from './clock.js'
import { Crashing } from './crashing.js'
import { Plain } from './plain.js'
import { applyEdit, contentOf, users } from './script.js'

const minuteMs = 60_000
/** The uploads of a user's former tabs may hold up the next for two minutes. */
const patienceMs = 5 * minuteMs
const expectedErrors = [
  'the commit is lost',
  'no response',
  'the tab may only listen',
  'document_full',
  'schema_outdated',
  'subdocument_not_stored',
]
const secretsIn = text => text.match(/secret<\d+>/g) ?? []

/** Resolves to the counts of the faults, and the final content. */
export async function compare(script) {
  const clock = new Clock(script.seed),
    comparison = new Comparison(script, clock)
  let done = 0
  try {
    await comparison.begin()
    for (const step of script.steps) {
      await comparison[step.kind](step)
      await comparison.settle()
      done++
    }
    await comparison.end()
    return { faults: comparison.baton.faults, elapsedMs: clock.nowMs, content: contentOf(comparison.plain.hub) }
  } catch (error) {
    const step = JSON.stringify(script.steps[done] ?? 'the end')
    throw new Error(`BATON_SEED=${script.seed} fails in step ${done}, ${step}: ${error.stack.slice(0, 3000)}`)
  } finally {
    await comparison.baton.close()
    clock.restore()
  }
}

/** Has a method for each kind of step. */
class Comparison {
  #lastClientID = 0
  #versions = []

  constructor(script, clock) {
    this.script = script
    this.plain = new Plain(script)
    this.baton = new Crashing(script, clock)
  }

  async begin() {
    for (const user of users) await this.reload({ user })
    await this.settle()
  }

  type({ edits }) {
    for (const edit of edits) this.#inBoth(edit.user, ({ doc, history }) => applyEdit(doc, edit, history))
  }

  async handle(step) {
    const outcome = await this.baton.call('handle', step).catch(error => error.appCode ?? error)
    assert.equal(outcome, step.failure === 'throwsLater' ? 'regretted' : step.failure !== undefined)
    this.plain.handle(step)
  }

  connect({ user, isOnline }) {
    this.plain.pages.get(user).isOnline = isOnline
    this.baton.setOnline(user, isOnline)
  }

  async reload({ user, keepsDoc }) {
    this.#lastClientID = (this.#lastClientID + 331) % 1009 // on both sides of the handlers' id
    const clientID = 2 * this.#lastClientID + 1
    this.plain.open(user, clientID, keepsDoc)
    await this.baton.open(user, clientID, keepsDoc)
  }

  permit({ mayWrite }) {
    this.plain.pages.get('eve').mayWrite = mayWrite
    this.baton.network.permit('eve', mayWrite ? 'call' : 'listen')
  }

  wait({ ms }) {
    return this.baton.run(ms)
  }
  deploy({ isRollback }) {
    return this.baton.deploy(isRollback)
  }

  /** Pastes more than fits. The author then undoes the paste, or deletes an earlier one. */
  async overfill({ user, wayOut }) {
    const paste = bytes => this.#inBoth(user, ({ doc }) => doc.getText('ballast').insert(0, 'b'.repeat(bytes)))
    await this.#bringOnline(user)
    if (wayOut === 'delete') paste(480_000)
    await this.settle()
    this.baton.pages.get(user).errors.length = 0
    paste(wayOut === 'delete' ? 530_000 : 1_010_000)
    await this.settle(user)
    if (wayOut === 'undo') return this.#inBoth(user, ({ ballastHistory }) => ballastHistory.undo())
    this.#inBoth(user, ({ doc }) => doc.getText('ballast').delete(530_000, 480_000))
    await this.settle()
    this.#inBoth(user, ({ doc }) => doc.getText('ballast').delete(0, 530_000))
  }

  async saveVersion({ user }) {
    await this.#bringOnline(user)
    this.#versions.push([this.baton, this.plain].map(({ pages }) => Y.snapshot(pages.get(user).doc)))
  }

  /** Plain Yjs does not carry a subdocument's content either. */
  async editSubdoc({ user, serial }) {
    const key = `${serial}`
    await this.#bringOnline(user)
    this.#inBoth(user, ({ doc }) => doc.getMap('subdocs').set(key, new Y.Doc()))
    await this.settle()
    this.#inBoth(user, ({ doc }) => doc.getMap('subdocs').get(key).getText().insert(0, 'not stored'))
    assert.equal(this.baton.pages.get(user).provider.saved, false, 'an edit in a subdocument is reported as saved')
    this.#inBoth(user, ({ doc }) => doc.getMap('subdocs').get(key).destroy())
    assert.equal(
      this.baton.pages.get(user).provider.saved,
      false,
      'an edit in an unloaded subdocument is reported as saved',
    )
    this.#inBoth(user, ({ doc }) => doc.getMap('subdocs').delete(key))
  }

  /** Waits until Baton has caught up with the model. The last edit of `refusedUser` must be refused. */
  async settle(refusedUser) {
    this.plain.settle(refusedUser)
    const expected = { contents: this.plain.contents, states: this.#expectedStates(refusedUser) }
    const actual = () => ({ contents: this.#mapPages(({ doc }) => contentOf(doc)), states: this.#states(refusedUser) })
    const isDone = () =>
      isDeepStrictEqual(this.#states(refusedUser), expected.states) && isDeepStrictEqual(actual(), expected)
    if (!(await this.baton.run(patienceMs, isDone)))
      assert.deepEqual(abridge(actual()), abridge(expected), 'the pages differ')
    for (const { errors } of this.baton.pages.values())
      assert.deepEqual(
        errors.filter(error => !expectedErrors.includes(error)),
        [],
      )
    await this.#checkStored()
  }

  async end() {
    const { baton, plain } = this,
      { session } = baton
    for (const user of users) this.connect({ user, isOnline: true })
    await this.settle()
    await this.#checkOldPage()
    for (const user of ['far', 'eve']) if (baton.polls(user)) this.connect({ user, isOnline: false }) // it would poll all the time
    if (this.script.keepsDeleted) await baton.call('compact') // no deletion brings that on
    await baton.run(30 * minuteMs)
    await this.reload({ user: 'ada' })
    await this.settle()

    assert.equal(session.state.index, plain.hub.getText('text').toString(), 'onChange has missed a change')
    assert.deepEqual(
      [session.alarms, session.state.yUploads, session.state.yGarbage, session.state.yCompaction],
      [[], [], [], null],
    )
    const versionIn = ({ pages }, snapshot) =>
      abridge(contentOf(Y.createDocFromSnapshot(pages.get('ada').doc, snapshot)))
    for (const [actual, expected] of this.#versions)
      assert.deepEqual(versionIn(baton, actual), versionIn(plain, expected), 'an old version differs')
    this.#checkErased(
      [...(await session.items('yPieces')), ...(await session.items('yTail'))].map(item => Buffer.from(item.value)),
      'the storage',
    )
  }

  /** A provider without a `schemaVersion` would send this. */
  async #checkOldPage() {
    const update = new Y.Doc()
    update.getText('text').insert(0, 'damage')
    await assert.rejects(this.baton.call('yjs.write', Buffer.from(Y.encodeStateAsUpdate(update)).toString('base64')), {
      appCode: 'schema_outdated',
    })
  }

  async #checkStored() {
    const { session } = this.baton,
      { fields, ...expected } = contentOf(this.plain.hub)
    const stored = await session.query('content')
    if (!isDeepStrictEqual(stored, expected))
      assert.deepEqual(abridge(stored), abridge(expected), 'the stored content differs')
    if (session.state.yBlobs.reduce((sum, blob) => sum + blob.bytes, 0) > 512 << 10) return
    const { pieces, tail } = await session.query('yjs.read')
    this.#checkErased(
      [...pieces.map(piece => piece.data), ...tail].map(data => Buffer.from(data, 'base64')),
      'a reader',
    )
  }

  #checkErased(buffers, place) {
    if (this.script.keepsDeleted) return
    const present = secretsIn(JSON.stringify(contentOf(this.plain.hub)))
    assert.deepEqual(
      secretsIn(Buffer.concat(buffers).toString('latin1')).filter(secret => !present.includes(secret)),
      [],
      `${place} has deleted content`,
    )
  }

  #expectedStates(refusedUser) {
    return Object.fromEntries(
      [...this.plain.pages].map(([user, { isOnline, mayWrite }]) => [
        user,
        isOnline && {
          readOnly: !mayWrite,
          outdated: user === 'old',
          isRefused: user === refusedUser,
          isWaiting: user === refusedUser,
        },
      ]),
    )
  }

  #states(refusedUser) {
    return this.#mapPages(
      ({ provider: { synced, readOnly, outdated, saved }, errors }, user) =>
        synced && {
          readOnly,
          outdated,
          isRefused: user === refusedUser && errors.includes('document_full'),
          isWaiting: !readOnly && !saved,
        },
    )
  }

  #mapPages(convert) {
    return Object.fromEntries([...this.baton.pages].map(([user, page]) => [user, convert(page, user)]))
  }
  #inBoth(user, change) {
    for (const { pages } of [this.plain, this.baton]) change(pages.get(user))
  }

  #bringOnline(user) {
    this.connect({ user, isOnline: true })
    return this.settle()
  }
}

/** Shortens the large values, for a report. */
function abridge(value) {
  return JSON.parse(
    JSON.stringify(value, (_, part) =>
      typeof part === 'string' && part.length > 1000 ? `${part.slice(0, 20)}… ${part.length}` : part,
    ),
  )
}
