import { open, resume } from '/baton.js'
import { call, decodePush, query } from '/typed.js'

const $ = id => document.getElementById(id)
const report = e => { $('state').textContent = e.message }

// The ticket takes the chat up again after a reload.
const session = await resume(location.origin, sessionStorage.chat).catch(() => open(location.origin))
sessionStorage.chat = session.ticket
session.onstate = s => { $('state').textContent = s.is === 'live' ? `on ${s.node}` : s.is }
session.onstate(session.state)

let chat // the last response of look
const known = [] // the messages, by number
let first // the number of the first message that is shown
let answer = { key: '', tokens: [] } // the tokens that were pushed for the latest answer, by index

async function look() {
  chat = await query(session, 'look')
  showMessages(chat.messages, chat.last)
  $('ask').disabled = chat.status !== ''
  $('stop').disabled = chat.status !== 'answering'
  $('approval').hidden = chat.status !== 'approval'
  showDraft()
}

// Adds messages that end with the number last, and shows the end of the chat as far back as it is known.
function showMessages(added, last) {
  added.forEach((m, i) => { known[last - added.length + 1 + i] = m })
  for (first = chat.last + 1; first - 1 in known;) first--
  $('earlier').hidden = first === 1
  $('messages').replaceChildren(...known.slice(first, chat.last + 1).map(m => Object.assign(document.createElement('p'), {
    className: m.role,
    textContent: [m.content, m.tool_calls?.[0].function.arguments].filter(Boolean).join('\n'),
  })))
}

// Shows the running answer: its last checkpoint, and the tokens after it. Returns false if tokens are
// missing in between, as they are after a reload until the next checkpoint.
function showDraft() {
  const tokens = answer.key === String(chat.last) ? answer.tokens : []
  let text = chat.draft, i = chat.tokens
  while (i in tokens) text += tokens[i++]
  $('draft').textContent = text
  return i >= tokens.length
}

$('form').onsubmit = e => {
  e.preventDefault()
  call(session, 'ask', $('question').value).then(() => { $('question').value = '' }, report)
}
$('earlier').onclick = () => {
  const last = first - 1
  query(session, 'earlier', first).then(messages => showMessages(messages, last), report)
}
$('stop').onclick = () => call(session, 'stop').catch(report)
$('approve').onclick = () => call(session, 'decide', true).catch(report)
$('decline').onclick = () => call(session, 'decide', false).catch(report)

await look()
for await (const push of session) {
  const { topic, value: output } = decodePush(push)
  if (topic === 'answer') {
    if (output.key !== answer.key || push.missed) answer = { key: output.key, tokens: [] }
    answer.tokens.length = output.index // discards the tokens that a crashed attempt wrote after its checkpoint
    if (!output.discard) answer.tokens.push(output.value)
  }
  if (topic === 'changed' || push.missed || !showDraft()) await look().catch(report)
}
