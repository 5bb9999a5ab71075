// Runs in a page of examples/game before its own code. It plays with the keyboard, and notes what the page shows and receives.
const player = (globalThis.player = {
  /** Where to walk: 'coin', or a point. */
  goal: undefined,
  coin: undefined,
  bodies: {},
  frames: 0,
  /** The places at which each body was drawn since the test has emptied this. */
  places: {},
  /** Each list of scores and each hand that was shown, and each hand in the bytes from the node. */
  scores: [],
  hands: [],
  receivedHands: [],
})
const me = new URLSearchParams(location.search).get('user')

const { arc, fillText } = CanvasRenderingContext2D.prototype
let drawnAt
Object.assign(CanvasRenderingContext2D.prototype, {
  arc(x, y, ...rest) {
    drawnAt = { x, y }
    if (this.fillStyle === '#ffd700') [player.coin, player.frames] = [drawnAt, player.frames + 1]
    arc.call(this, x, y, ...rest)
  },
  fillText(name, ...rest) {
    player.bodies[name] = drawnAt
    ;(player.places[name] ??= {})[`${drawnAt.x},${drawnAt.y}`] = true
    if (name === me && player.goal) steer(drawnAt, player.goal === 'coin' ? player.coin : player.goal)
    fillText.call(this, name, ...rest)
  },
})

function steer(at, to) {
  const keys = {
    ArrowRight: to.x - at.x > 12,
    ArrowLeft: at.x - to.x > 12,
    ArrowDown: to.y - at.y > 12,
    ArrowUp: at.y - to.y > 12,
  }
  for (const [key, isDown] of Object.entries(keys))
    dispatchEvent(new KeyboardEvent(isDown ? 'keydown' : 'keyup', { key }))
}

globalThis.WebSocket = class extends WebSocket {
  constructor(...args) {
    super(...args)
    this.addEventListener('message', ({ data }) => {
      for (const [, hand] of new TextDecoder().decode(data).matchAll(/hand(?:\n|":)\[([\d,]+)\]/g))
        player.receivedHands.push(hand)
    })
  }
}

// An observer of the document would see only the last of several changes in one turn.
const { replaceChildren } = Element.prototype
Element.prototype.replaceChildren = function (...children) {
  const texts = children.map(child => child.textContent)
  if (this.id === 'hand') player.hands.push(texts.join())
  if (this.id === 'scores')
    player.scores.push(
      Object.fromEntries(texts.map(text => text.split(': ')).map(([name, score]) => [name, Number(score)])),
    )
  replaceChildren.apply(this, children)
}
