import { connect } from '/baton.js'

const $ = id => document.getElementById(id)
const report = e => {
  $('state').textContent = e.message
}

// The ticket takes the chat up again after a reload.
async function openChat() {
  const client = connect(),
    again = sessionStorage.chat && client.resume(sessionStorage.chat)
  return again &&
    (await again.join().then(
      () => true,
      e => e.retryable,
    ))
    ? again
    : client.create()
}

const session = await openChat()
sessionStorage.chat = session.ticket
function showState(s) {
  $('state').textContent = s.is === 'live' ? `on ${s.node}` : s.is
}
session.watch(showState)
showState(session.state)

let chat // the last response of look
const known = [] // the messages, by number
let first // the number of the first message that is shown
let answer = { key: '', tokens: [] } // the tokens that were pushed for the latest answer, by index

// Shows the chat, and returns the position of the last push that it includes.
async function look() {
  const { value, lastPush } = await session.snapshot('look')
  chat = value
  showMessages(chat.messages, chat.last)
  $('ask').disabled = chat.status !== ''
  $('stop').disabled = chat.status !== 'answering'
  $('approval').hidden = chat.status !== 'approval'
  showDraft()
  return lastPush
}

// Adds messages that end with the number last, and shows the end of the chat as far back as it is known.
function showMessages(added, last) {
  added.forEach((m, i) => {
    known[last - added.length + 1 + i] = m
  })
  for (first = chat.last + 1; first - 1 in known;) first--
  $('earlier').hidden = first === 1
  $('messages').replaceChildren(
    ...known
      .slice(first, chat.last + 1)
      .map(m =>
        Object.assign(document.createElement('p'), {
          className: m.role,
          textContent: [m.content, m.tool_calls?.[0].function.arguments].filter(Boolean).join('\n'),
        }),
      ),
  )
}

// Shows the running answer: its last checkpoint, and the tokens after it. Returns false if tokens are
// missing in between, as they are after a reload until the next checkpoint.
function showDraft() {
  const tokens = answer.key === String(chat.last) ? answer.tokens : []
  let text = chat.draft,
    i = chat.tokens
  while (i in tokens) text += tokens[i++]
  $('draft').textContent = text
  return i >= tokens.length
}

$('form').onsubmit = e => {
  e.preventDefault()
  session.call('ask', $('question').value).then(() => {
    $('question').value = ''
  }, report)
}
$('earlier').onclick = () => {
  const last = first - 1
  session.query('earlier', first).then(messages => showMessages(messages, last), report)
}
$('stop').onclick = () => session.call('stop').catch(report)
$('approve').onclick = () => session.call('decide', true).catch(report)
$('decline').onclick = () => session.call('decide', false).catch(report)

for await (const { type, topic, value: output } of session.pushes({ after: await look() })) {
  if (type === 'gap') answer = { key: '', tokens: [] }
  if (topic === 'answer') {
    if (output.key !== answer.key) answer = { key: output.key, tokens: [] }
    answer.tokens.length = output.index // discards the tokens that a crashed attempt wrote after its checkpoint
    if (!output.discard) answer.tokens.push(output.value)
  }
  if (topic === 'changed' || type === 'gap' || !showDraft()) await look().catch(report)
}
