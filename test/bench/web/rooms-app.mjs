// The app of rooms.mjs: a room that relays cursors, and one game with ticks and with a recurring alarm.
import { defineSession, relay, serve, shape } from '../../../sdk/typescript/dist/index.js'

function step(players) {
  for (const p of Object.values(players)) [p.x, p.y] = [(p.x + p.dx + 1000) % 1000, (p.y + p.dy + 1000) % 1000]
  return players
}

const steer = (players, id, [dx, dy]) => {
  players[id] = { x: 0, y: 0, ...players[id], dx, dy }
}

await serve(
  {
    board: defineSession({ ttlSeconds: 3600, signals: { cursor: relay() } }),
    ticks: defineSession({
      ttlSeconds: 3600,
      signals: { steer: shape(), frame: shape() },
      memory: () => ({}),
      onSignal: { steer: (live, keys, from) => steer(live.memory, from.id, keys) },
      tick: { hz: 20, run: live => live.sendSignal('frame', step(live.memory)) },
    }),
    alarms: defineSession({
      ttlSeconds: 3600,
      state: { players: {} },
      calls: {
        start: tx => tx.setAlarm('tick', { afterMs: 50, everyMs: 50 }),
        steer: (tx, { player, keys }) => steer(tx.state.players, player, keys),
      },
      alarms: { tick: tx => tx.push('frame', step(tx.state.players)) },
    }),
  },
  { log: { info() {}, error: console.error } },
)
