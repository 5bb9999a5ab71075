import { connect } from '/baton.js'

const $ = selector => document.querySelector(selector)
const element = (tag, textContent, more) => Object.assign(document.createElement(tag), { textContent }, more)

/** Asks the lobby for a table, and returns its id. */
async function findTable(lobby) {
  const { value, lastPush } = await lobby.snapshot('record')
  $('h1').append(` (your record: ${value})`)
  await lobby.call('play')
  for await (const event of lobby.pushes({ after: lastPush })) if (event.topic === 'table') return event.value
}

function draw(user, { coin, bodies }) {
  const pen = $('canvas').getContext('2d')
  const disc = (color, { x, y }, radius) => {
    pen.fillStyle = color
    pen.beginPath()
    pen.arc(x, y, radius, 0, 2 * Math.PI)
    pen.fill()
  }
  pen.reset()
  disc('gold', coin, 10)
  for (const [name, body] of bodies) {
    disc(name === user ? 'royalblue' : 'tomato', body, 14)
    pen.fillText(name, body.x + 18, body.y + 4)
  }
}

function steerWithKeys(table) {
  const down = {}
  onkeydown = onkeyup = ({ key, type }) => {
    down[key] = type === 'keydown'
    table.sendSignal('steer', { dx: !!down.ArrowRight - !!down.ArrowLeft, dy: !!down.ArrowDown - !!down.ArrowUp })
  }
}

async function play(user) {
  // Under baton dev, a user's name is a login. In production, pass a function that returns the user's JWT.
  const client = connect({ credentials: user })
  const table = client.session(await findTable(client.session('lobby:main', { open: true })))
  const show = {
    scores: scores =>
      $('#scores').replaceChildren(...scores.map(({ name, score }) => element('li', `${name}: ${score}`))),
    hand: hand =>
      $('#hand').replaceChildren(
        ...hand.map((card, i) => element('button', card, { onclick: () => table.call('choose', i) })),
      ),
  }
  table.watch(state => {
    $('#status').textContent = `${table.id}: ${state.is === 'live' ? `on ${state.node}` : state.is}`
  })
  table.onSignal('frame', frame => draw(user, frame))
  await table.join()
  steerWithKeys(table)
  for (;;) {
    const { value, lastPush } = await table.snapshot('look')
    show.scores(value.scores)
    show.hand(value.hand)
    for await (const event of table.pushes({ after: lastPush })) {
      if (event.type === 'gap') break
      show[event.topic](event.value)
    }
  }
}

const user = new URLSearchParams(location.search).get('user')
if (($('form').hidden = !!user))
  play(user).catch(error => {
    $('#status').textContent = error.message
  })
