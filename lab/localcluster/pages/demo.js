// The page of `baton dev --http` and `baton demo --http`. It holds a session, asks it for
// the next word of an answer without pause, and shows which node gave each word.
import { connect, Keys } from './baton.js'

const answer = `This text comes from your session, one word for each call. The session counts the words,
and it has one owner: the node whose colour the words have. Press Kill. The node is lost without a
warning, another one takes your session over, and the text goes on with the next word, because the
cluster had agreed on each word before you saw it. Press Drain or Restart, as a deploy does. The
session moves while the text runs, and you see nothing but another colour. Reload the page, and it
continues where it was. No word is missing, and no word comes twice.`.split(/\s+/)

// The text for a program whose own handlers replace the key-value methods, so that nothing counts the words.
const plainAnswer = `Each word here is one call to your session, in the colour of the node that answered it.
Press Kill, Drain or Restart: another node takes the session over, with the sessions of your application.`.split(/\s+/)

const $ = id => document.getElementById(id)
const colour = name => `--node: var(--${name}, var(--dim))`
const pause = ms => new Promise(done => setTimeout(done, ms))
const near = ['localhost', '127.0.0.1', '[::1]'].includes(location.hostname)
let cluster,
  client,
  mine,
  words = 0,
  moves = 0,
  longest = 0,
  wrong = 0

function note(text) {
  const li = document.createElement('li'),
    time = document.createElement('time'),
    span = document.createElement('span')
  time.textContent = new Date().toLocaleTimeString([], { hour12: false })
  span.textContent = text
  li.append(time, span)
  $('events').prepend(li)
  while ($('events').children.length > 6) $('events').lastChild.remove()
}

// ---- The nodes

const cards = new Map(),
  dots = new Map()

function card(name) {
  if (cards.has(name)) return cards.get(name)
  const el = $('node').content.firstElementChild.cloneNode(true)
  el.style = colour(name)
  el.querySelector('h2').textContent = name
  el.onclick = async e => {
    const act = e.target.dataset?.act
    if (!act) return
    e.target.disabled = true
    const r = await fetch(
      act === 'move' ? `/sessions/${encodeURIComponent(mine.id)}/move/${name}` : `/nodes/${name}/${act}`,
      { method: 'POST' },
    )
    note(
      r.ok
        ? `${name}: ${{ move: 'your session moves here', drain: 'is drained', undrain: 'takes sessions again', restart: 'starts', kill: 'was killed' }[act]}`
        : `${name}: ${await r.text()}`,
    )
    await show()
  }
  $('nodes').append(el)
  cards.set(name, el)
  return el
}

function showNode(n) {
  const el = card(n.name),
    down = n.state === 'down',
    badge = el.querySelector('.badge')
  el.classList.toggle('down', down)
  el.classList.toggle('mine', mine?.state.is === 'live' && mine.state.node === n.name)
  badge.textContent = n.leader ? n.state + ', leader' : n.state
  badge.classList.toggle('bad', n.state !== 'active')
  el.querySelector('.count').textContent = down ? 'not running' : `${n.sessions} session${n.sessions === 1 ? '' : 's'}`
  el.querySelector('.acts').hidden = !cluster.controls
  const set = (act, label, on) => {
    const b = el.querySelector(`[data-act$="${act}"]`)
    b.textContent = label
    b.disabled = !on
    return b
  }
  set('move', 'Move me', n.state === 'active' && mine?.state.is === 'live' && mine.state.node !== n.name)
  set('drain', n.state === 'draining' ? 'Undrain' : 'Drain', !down && n.state !== 'starting').dataset.act =
    n.state === 'draining' ? 'undrain' : 'drain'
  set('restart', down ? 'Start' : 'Restart', true)
  set('kill', 'Kill', !down)
}

/** Puts each session's dot on its owner's card. A dot that moves is seen to move. */
function showSessions(sessions) {
  for (const [id, dot] of dots) {
    if (!(id in sessions)) {
      dot.remove()
      dots.delete(id)
    }
  }
  for (const [id, owner] of Object.entries(sessions)) {
    const home = cards.get(owner)?.querySelector('.dots')
    if (!home) continue
    let dot = dots.get(id)
    if (!dot) {
      dot = document.createElement('i')
      dots.set(id, dot)
    }
    dot.className = id === mine?.id ? 'dot me' : 'dot'
    if (dot.parentNode === home) continue
    const from = dot.getBoundingClientRect()
    home[id === mine?.id ? 'prepend' : 'append'](dot)
    const to = dot.getBoundingClientRect()
    if (from.width && !matchMedia('(prefers-reduced-motion: reduce)').matches) {
      dot.animate([{ transform: `translate(${from.x - to.x}px, ${from.y - to.y}px)` }, {}], {
        duration: 500,
        easing: 'ease-out',
      })
    }
  }
}

async function show() {
  try {
    cluster = await (await fetch('/cluster')).json()
    cluster.nodes.forEach(showNode)
    if (!cluster.error) showSessions(cluster.sessions)
    $('lead').textContent = cluster.error
      ? 'Too few nodes run for a majority. Start one: nothing is lost.'
      : cluster.controls
        ? 'Your session lives on one of these three nodes. Take the node away from it.'
        : 'Sessions are moved, nodes drained, killed and restarted. Watch yours.'
  } catch {
    $('lead').textContent = 'The program that runs the nodes has ended.'
  }
}

// ---- The visitor's session

function showState(s) {
  $('state').textContent = s.is === 'live' ? 'live on ' + s.node : s.is
  $('state').classList.toggle('bad', s.is !== 'live')
  if (s.is === 'live') {
    $('moves').textContent = ++moves
    note(
      `your session ${s.planned ? 'moved to' : 'was recovered by'} ${s.node}, ${s.pauseMs < 1 ? 'without a pause' : `after ${s.pauseMs.toFixed(0)} ms`}`,
    )
  } else if (s.is === 'ended') note('your session ended: ' + s.error.message)
}

async function openSession() {
  try {
    const again = client.resume(sessionStorage.baton)
    await again.join()
    return again
  } catch {
    /* there is none, or it is over, or of another cluster */
  }
  const created = await client.create({ ttlSeconds: 600 })
  await created.join()
  return created
}

async function run() {
  client = connect({ nodes: near ? cluster.nodes.map(n => n.url) : location.origin })
  mine = await openSession()
  sessionStorage.baton = mine.ticket
  let shown = mine.state
  mine.watch(state => {
    if (state !== shown) showState(state)
    shown = state
  })
  $('state').textContent = 'live on ' + mine.state.node
  note(`your session is on ${mine.state.node}`)
  show()
  for (let last = 0, at = performance.now(); ;) {
    let text = answer
    const n = await new Keys(mine).incr('words').catch(e => {
      if (e.code !== 'unknown_method') throw e
      text = plainAnswer
      return last + 1
    })
    if (last && n !== last + 1) $('wrong').textContent = ++wrong
    $('wrong').classList.toggle('bad', wrong > 0)
    last = n
    longest = Math.max(longest, performance.now() - at)
    const word = document.createElement('span')
    word.textContent = text[(n - 1) % text.length]
    word.style = colour(mine.state.node)
    $('answer').append(word)
    if ($('answer').children.length > 160) $('answer').firstChild.remove()
    $('words').textContent = ++words
    $('pause').textContent = longest < 1000 ? longest.toFixed(0) + ' ms' : (longest / 1000).toFixed(1) + ' s'
    await pause(120)
    at = performance.now()
  }
}

$('more').onclick = async () => {
  $('more').disabled = true
  const more = await Promise.all(Array.from({ length: 10 }, () => client.create({ ttlSeconds: 30 })))
  for (const s of more)
    (async () => {
      for (;;) {
        await new Keys(s).incr('n')
        await pause(1000)
      }
    })().catch(() => {})
  note('10 sessions more, each with one call a second')
  $('more').disabled = false
  show()
}

await show()
setInterval(show, 400)
run().catch(e => note('your session: ' + e.message))
