// Twenty accounts take all that they can from a small node, in their own sessions and in one lobby.
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { BatonError } from '../../sdk/typescript/dist/client.js'
import { awaitCount, forEach, openRoom } from './site.mjs'

export const sizes = { memoryMiB: 256, diskBudget: '1GiB' }

const accountCount = 20
/** An attack that has not come to an end by then goes on beside the newcomer. */
const headStartMs = 35_000
const largeBytes = 500_000

/** These codes mean that an attack is written wrongly, and has not met a limit. */
const mistakes = [
  'bad_request',
  'bad_payload',
  'handler_error',
  'unknown_method',
  'not_authorised',
  'permission_denied',
]

/** One account in one attack. */
class Account {
  constructor(page, attack, tally) {
    this.page = page
    this.lobby = page.session('room:lobby')
    this.attack = attack
    this.tally = tally
  }

  openRoom() {
    return openRoom(this.page, `${this.attack}-${randomUUID()}`)
  }

  /** Reports whether the node has granted a request, and counts the outcome. */
  async try(request) {
    let outcome = 'granted'
    try {
      await request
    } catch (error) {
      if (!(error instanceof BatonError) || mistakes.includes(error.code)) throw error
      outcome = error.code
    }
    this.tally[outcome] = (this.tally[outcome] ?? 0) + 1
    return outcome === 'granted'
  }

  /** Repeats a request with ever smaller amounts, until the node refuses the smallest. */
  async exhaust(amount, request) {
    while (amount > 0) {
      if (!(await this.try(request(amount)))) amount >>= 2
    }
  }
}

const readFirst = iterable => iterable[Symbol.asyncIterator]().next()

async function store(account) {
  await account.try(account.lobby.call('setAlarms', { count: 20, everyMs: 1000, input: 100_000 }))
  const own = account.openRoom()
  await Promise.all([own, account.lobby].map(room => account.exhaust(largeBytes, bytes => room.call('append', bytes))))
}

/** The ids of all accounts' rooms with a large state. Together these states exceed the node's memory. */
const largeRooms = []

async function follow(account) {
  const keepAwake = room => account.try(readFirst(room.follow('counts')))
  await forEach(64, 8, input => account.try(readFirst(account.lobby.follow('counts', input))))
  for (let room = account.openRoom(); await account.try(room.call('setText', largeBytes)); room = account.openRoom()) {
    largeRooms.push(room.id)
    await keepAwake(room)
  }
  await forEach(largeRooms.length, 8, i => keepAwake(account.page.session(largeRooms[i])))
}

async function tasks(account) {
  const start = (room, count, input) => room.call('startTasks', { name: 'hang', count, input })
  await account.exhaust(16, count => start(account.lobby, count))
  await account.try(account.openRoom().call('setAlarms', { count: 250, everyMs: 1000 }))
  await Promise.all([
    account.exhaust(250, count => start(account.openRoom(), count)),
    account.exhaust(largeBytes, bytes => start(account.openRoom(), 1, 'x'.repeat(bytes))),
  ])
}

async function messages(account) {
  for (const room of [account.openRoom(), account.lobby]) await account.try(room.call('forward', 100_000))
  await sleep(headStartMs)
}

async function streams(account) {
  const leaveUnread = room => account.try(room.stream('tokens', { bytes: largeBytes, everyMs: 0 }).opened)
  for (const room of [account.lobby, account.openRoom()]) await forEach(16, 1, () => leaveUnread(room))
  await sleep(headStartMs)
}

async function expectService(site, user) {
  const page = site.openPage(user)
  const own = openRoom(page, user)
  await own.call('append', 100_000)
  console.log(`${user}: the call has run`)
  await own.call('setAlarms', { input: 100_000 })
  console.log(`${user}: the alarm is set`)
  await awaitCount(own, 'alarms', 1)
  console.log(`${user}: the alarm has run`)
  await own.call('startTasks', { name: 'answer', input: 1000 })
  await awaitCount(own, 'tasks', 1)
  console.log(`${user}: the task has run`)
}

async function withstand(site, attacks) {
  await openRoom(site.openPage('host'), 'lobby').call('append', 100)
  const tallies = Object.fromEntries(attacks.map(attack => [attack.name, {}]))
  const running = attacks.map(attack =>
    forEach(accountCount, accountCount, i =>
      attack(new Account(site.openPage(`eve${i}`), attack.name, tallies[attack.name])),
    ),
  )
  await Promise.race([Promise.all(running), sleep(headStartMs)])
  while (!Object.values(tallies).every(tally => tally.granted > 0)) await sleep(100)
  console.log(tallies)
  await Promise.all(['newcomer', 'host'].map(user => expectService(site, user)))
}

const attacks = [store, follow, tasks, messages, streams]

export const scenarios = {
  ...Object.fromEntries(attacks.map(attack => [attack.name, site => withstand(site, [attack])])),
  together: site => withstand(site, attacks),
}
