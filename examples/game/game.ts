// Players chase a coin. Whoever reaches it scores the first card of a hand that only they can see.
import { AppError, call, defineSession, map, shape } from 'baton-sdk'
import { z } from 'zod'
import { type Body, move, newBody, type Point, randomPoint, touches } from './world.ts'

const playersPerTable = 4
const internal = { internal: true } // only sessions, ticks and back ends may make such a call
const drawCard = () => 1 + Math.floor(Math.random() * 9)

/** Sends each player to a table, and keeps their best scores. */
export const lobby = defineSession({
  ttlSeconds: 'never',
  state: { arrivals: 0 },
  collections: { tables: map<string>(), records: map<number>() },
  topics: { table: shape<string>() },
  authorizeOpen: ({ id }) => id === 'lobby:main',
  authorize: () => 'call',
  calls: {
    async play(tx) {
      const id = (await tx.tables.get(tx.identity)) ?? `table:${Math.floor(tx.state.arrivals++ / playersPerTable)}`
      tx.tables.set(tx.identity, id)
      tx.send(table, id, { open: true }).admit(tx.identity)
    },
    admitted: call((tx, player: string) => {
      tx.to(player).push('table', tx.sender!)
    }, internal),
    left: call(async (tx, { player, score }: { player: string; score: number }) => {
      tx.tables.delete(player)
      tx.records.set(player, Math.max(score, (await tx.records.get(player)) ?? 0))
    }, internal),
  },
  queries: { record: async view => (await view.records.get(view.identity)) ?? 0 },
})

interface Player {
  name: string
  score: number
  hand: number[]
}

const scoresOf = (players: readonly Player[]) => players.map(({ name, score }) => ({ name, score }))

/** Runs one game. Scores and hands are durable. Positions are in memory, so a crash takes them back to the last save. */
export const table = defineSession({
  ttlSeconds: 3600,
  state: { players: [] as Player[], coin: { number: 0, x: 100, y: 100 }, bodies: [] as [string, Body][] },
  topics: { scores: shape<{ name: string; score: number }[]>(), hand: shape<number[]>() },
  signals: {
    steer: z.object({ dx: z.number().min(-1).max(1), dy: z.number().min(-1).max(1) }),
    frame: shape<{ coin: Point; bodies: [string, Body][] }>(),
  },
  authorize: ({ user, state }) => state.players.some(player => player.name === user) && 'call',

  memory: view => ({ bodies: new Map(view.state.bodies), coin: view.state.coin, isCoinTaken: false }),
  saveMemory(tx) {
    tx.state.bodies = [...tx.memory.bodies]
  },

  onJoin(tx, { identity }) {
    if (!tx.peekMemory().bodies.has(identity)) tx.memory.bodies.set(identity, newBody())
  },
  onLeave(tx, member) {
    const player = tx.state.players.find(({ name }) => name === member.identity)
    if (!player) return
    tx.memory.bodies.delete(player.name)
    tx.state.players = tx.state.players.filter(other => other !== player)
    tx.push('scores', scoresOf(tx.state.players))
    tx.send(lobby, 'lobby:main').left({ player: player.name, score: player.score })
  },

  onSignal: {
    steer(live, direction, from) {
      Object.assign(live.memory.bodies.get(from.identity) ?? {}, direction)
    },
  },
  tick: {
    hz: 20,
    run(live) {
      const world = live.memory
      for (const [player, body] of world.bodies) {
        move(body)
        if (world.isCoinTaken || !touches(body, world.coin)) continue
        world.isCoinTaken = true
        live
          .call('collect', { player, coin: world.coin.number })
          .catch(() => {})
          .then(() => {
            world.isCoinTaken = false
          })
      }
      live.sendSignal('frame', { coin: world.coin, bodies: [...world.bodies] })
    },
  },

  calls: {
    admit: call((tx, name: string) => {
      if (!tx.state.players.some(player => player.name === name))
        tx.state.players.push({ name, score: 0, hand: [drawCard(), drawCard(), drawCard()] })
      tx.push('scores', scoresOf(tx.state.players))
      tx.send(lobby, 'lobby:main').admitted(name)
    }, internal),

    collect: call((tx, { player: name, coin }: { player: string; coin: number }) => {
      const player = tx.state.players.find(player => player.name === name)
      if (!player || coin !== tx.state.coin.number) return
      player.score += player.hand.shift()!
      player.hand.push(drawCard())
      tx.memory.coin = tx.state.coin = { number: coin + 1, ...randomPoint() }
      tx.to(name).push('hand', player.hand)
      tx.push('scores', scoresOf(tx.state.players))
    }, internal),

    /** Moves a card to the front of the caller's hand. */
    choose: call(z.int().min(0).max(2), (tx, index) => {
      const player = tx.state.players.find(({ name }) => name === tx.identity)
      if (!player) throw new AppError('not_playing', 'you have left this table')
      player.hand.unshift(...player.hand.splice(index, 1))
      tx.to(player.name).push('hand', player.hand)
    }),
  },
  queries: {
    look: view => ({
      scores: scoresOf(view.state.players),
      hand: view.state.players.find(({ name }) => name === view.identity)?.hand ?? [],
    }),
  },
})
