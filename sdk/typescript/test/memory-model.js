// What a game of memory-game.js may show after a history. See e2e-memory.js.
import assert from 'node:assert/strict'

const now = () => Number(process.hrtime.bigint()) // the same clock in all processes of a machine

/** The marks and ticks of one session. */
export class GameModel {
  #lastMark = 0
  #acknowledged = new Set()
  #uncertain = new Set()
  /** By id. `from` and `to` are the times of the world at its build and at its latest tick. */
  #builds = new Map()
  /** The periods in which the game may lose its unsaved changes. */
  #excuses = []

  newMark() {
    this.#uncertain.add(++this.#lastMark)
    return this.#lastMark
  }

  acknowledge(mark) {
    this.#acknowledged.add(mark)
  }

  /** Takes an event of the app with the given process. */
  observe({ event, build, time, at }, app) {
    if (event === 'build') this.#builds.set(build, { app, at, from: time, to: time, releases: 0 })
    else if (event === 'tick') this.#builds.get(build).to = time
    else this.#builds.get(build).releases++
  }

  get time() {
    return this.#buildsInOrder().at(-1)?.to ?? 0
  }

  get isFreed() {
    return [...this.#builds.values()].every(({ app, releases }) => releases === 1 || app.signalCode === 'SIGKILL')
  }

  /** Returns a function that ends a period in which ticks may be lost. */
  excuseLoss() {
    const period = { from: now(), to: Infinity }
    this.#excuses.push(period)
    return () => {
      period.to = now()
    }
  }

  /** Each acknowledged call has taken effect once, and each other call once or never. */
  checkMarks(marks) {
    assert.equal(new Set(marks).size, marks.length, `a call has taken effect twice: ${marks}`)
    assert.deepEqual(
      marks.filter(mark => !this.#uncertain.has(mark)),
      [],
      'the world has the change of a call that has failed',
    )
    assert.deepEqual(
      [...this.#acknowledged].filter(mark => !marks.includes(mark)),
      [],
      'acknowledged calls are lost',
    )
    this.#acknowledged = new Set(marks)
  }

  /** Each world begins where the one before has ended. */
  checkTicks() {
    let time = 0
    for (const { at, from, to } of this.#buildsInOrder()) {
      if (!this.#excuses.some(period => period.from <= at && at <= period.to))
        assert.ok(from >= time, `the world went back from tick ${time} to ${from}`)
      time = to
    }
  }

  #buildsInOrder() {
    return [...this.#builds.values()].sort((a, b) => a.at - b.at)
  }
}
