import { useChat, type UseChatHelpers } from '@ai-sdk/react'
import { getToolName, isToolUIPart, type UIMessage } from 'ai'
import { useBatonChat } from 'baton-sdk/ai/react'
import { connect } from 'baton-sdk/client'
import { memo, useEffect, useState } from 'react'
import { createRoot } from 'react-dom/client'

const params = new URLSearchParams(location.search), user = params.get('user') ?? 'ada'
const linkTo = (id: string) => `?${new URLSearchParams({ user, id })}`

const client = connect({ credentials: user }) // in production, the token of your login

type Actions = Pick<UseChatHelpers<UIMessage>, 'sendMessage' | 'addToolApprovalResponse'>

const Message = memo(({ message: { id, role, parts }, sendMessage, addToolApprovalResponse }: { message: UIMessage } & Actions) => {
  function edit() {
    const text = role === 'user' && prompt('Change your message', parts.find(part => part.type === 'text')?.text)
    if (text) void sendMessage({ text, messageId: id })
  }

  return <article className={role} onDoubleClick={edit}>{parts.map((part, key) => {
    if (part.type === 'text') return <p key={key}>{part.text}</p>
    if (!isToolUIPart(part)) return null
    const respond = (approved: boolean) => addToolApprovalResponse({ id: part.approval!.id, approved })
    return <aside key={key}>
      {getToolName(part)}: {part.state === 'output-available' ? `${JSON.stringify(part.output).length} characters` : part.state}
      {part.state === 'approval-requested' && <> <button name="approve" onClick={() => respond(true)}>Approve</button> <button onClick={() => respond(false)}>Deny</button></>}
    </aside>
  })}</article>
})

function Chat({ id }: { id: string }) {
  const chat = useBatonChat(client, id)
  const { messages, status, error, sendMessage, regenerate, stop, addToolApprovalResponse } = useChat({ chat, throttle: 30 })
  const isBusy = status === 'submitted' || status === 'streaming'

  return <main data-status={status}>
    {chat.hasOlder && <button name="older" onClick={chat.loadOlder}>Show older messages</button>}
    {messages.map(message => <Message key={message.id} {...{ message, sendMessage, addToolApprovalResponse }} />)}
    {error && <p role="alert">{error.message}</p>}
    <form action={form => void sendMessage({ text: String(form.get('text')) })}>
      <input name="text" placeholder="Read 20 lines of the log" autoComplete="off" required autoFocus />
      <button name="send" disabled={isBusy}>Send</button>
      {isBusy && <button name="stop" type="button" onClick={stop}>Stop</button>}
      {!isBusy && messages.length > 0 && <button name="again" type="button" onClick={() => regenerate()}>Answer again</button>}
    </form>
  </main>
}

function ChatList() {
  const [titles, setTitles] = useState<Record<string, string>>({})
  useEffect(() => void (async () => {
    for await (const { id } of client.list('chat')) {
      const title = await client.session(id).query('title')
      if (title) setTitles(titles => ({ ...titles, [id]: title }))
    }
  })(), [])
  return <nav>
    <a href={linkTo(`chat:${user}:${crypto.randomUUID()}`)}>New chat</a>
    {Object.entries(titles).map(([id, title]) => <a key={id} href={linkTo(id)}>{title}</a>)}
  </nav>
}

createRoot(document.body.appendChild(document.createElement('div'))).render(<><ChatList /><Chat id={params.get('id') ?? `chat:${user}:first`} /></>)
