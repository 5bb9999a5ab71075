// The app of e2e-workflows.js. Its steps append their idempotency keys to the file that its argument names.
import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSession, serve, task } from 'baton-sdk'

const [keysFile] = process.argv.slice(2)

const done = (tx, { result, error }) => tx.state.ends.push(error ?? result)

const order = defineSession({
  ttlSeconds: 3600,
  state: { commits: [], ends: [] },
  calls: {
    start: (tx, [name, input]) => tx.startTask(name, input),
    answer: (tx, round) => tx.resolve('rounds', `answer ${round}`, round),
    count: (tx, round) => tx.state.commits.push(round),
  },
  queries: { state: view => ({ ...view.state }), steps: view => view.steps('rounds') },
  tasks: {
    rounds: task(
      async (t, { rounds, timeoutMs }) => {
        const answered = []
        for (let round = 0; round < rounds; round++) {
          await t.step(`charge ${round}`, s => {
            appendFileSync(keysFile, `${t.session}/${round} ${s.idempotencyKey}\n`)
            return sleep(100, null, { signal: s.signal })
          })
          await t.commit(`count ${round}`, 'count', round)
          answered.push((await t.waitFor(`answer ${round}`, { timeoutMs })) === round)
        }
        return answered
      },
      { backoffMs: 10, done },
    ),
    large: task(
      async t => {
        const texts = await t.all([...'abcdefghijklmnop'].map(letter => [letter, () => letter.repeat(1_000_000)]))
        await t.sleep('pause', 1)
        return texts.map(text => text.at(-1)).join('')
      },
      { done },
    ),
  },
})

await serve({ order })
