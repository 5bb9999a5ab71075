import { useChat, type UseChatHelpers } from '@ai-sdk/react'
import { getToolName, isToolUIPart, type UIMessage } from 'ai'
import { useBatonChat } from 'baton-sdk/ai/react'
import { connect, type ListedSession } from 'baton-sdk/client'
import { memo, useEffect, useRef, useState } from 'react'
import { createRoot } from 'react-dom/client'

const params = new URLSearchParams(location.search),
  user = params.get('user') ?? 'ada'
const linkTo = (id: string) => `?${new URLSearchParams({ user, id })}`

const client = connect({ credentials: user }) // in production, a function that returns a token

type Actions = Pick<UseChatHelpers<UIMessage>, 'sendMessage' | 'addToolApprovalResponse'>

const Message = memo(
  ({ message: { id, role, parts }, sendMessage, addToolApprovalResponse }: { message: UIMessage } & Actions) => {
    function edit() {
      const text = role === 'user' && prompt('Change your message', parts.find(part => part.type === 'text')?.text)
      if (text) void sendMessage({ text, messageId: id })
    }

    return (
      <article className={role} onDoubleClick={edit}>
        {parts.map((part, key) => {
          if (part.type === 'text') return <p key={key}>{part.text}</p>
          if (part.type === 'file') return <img key={key} src={part.url} alt={part.filename} />
          if (!isToolUIPart(part)) return null
          const respond = (approved: boolean) => addToolApprovalResponse({ id: part.approval!.id, approved })
          return (
            <aside key={key}>
              {getToolName(part)}:{' '}
              {part.state === 'output-available' ? `${JSON.stringify(part.output).length} characters` : part.state}
              {part.state === 'approval-requested' && (
                <>
                  {' '}
                  <button name="approve" onClick={() => respond(true)}>
                    Approve
                  </button>{' '}
                  <button onClick={() => respond(false)}>Deny</button>
                </>
              )}
            </aside>
          )
        })}
      </article>
    )
  },
)

function Chat({ id }: { id: string }) {
  const chat = useBatonChat(client, id)
  const { messages, status, error, sendMessage, regenerate, stop, addToolApprovalResponse } = useChat({
    chat,
    throttle: 30,
  })
  const files = useRef<HTMLInputElement>(null)
  const isBusy = status === 'submitted' || status === 'streaming'

  return (
    <>
      <ChatList status={status} />
      <main data-status={status}>
        {!chat.isLoaded && !error && <p>Loading…</p>}
        {chat.hasOlder && (
          <button name="older" onClick={chat.loadOlder}>
            Show older messages
          </button>
        )}
        {messages.map(message => (
          <Message key={message.id} {...{ message, sendMessage, addToolApprovalResponse }} />
        ))}
        {error && <p role="alert">{error.message}</p>}
        {chat.queue.map(({ id, parts }) => (
          <p key={id} className="queued">
            {parts.find(part => part.type === 'text')?.text}
          </p>
        ))}
        <form action={form => void sendMessage({ text: String(form.get('text')), files: files.current!.files! })}>
          <input name="text" placeholder="Read 20 lines of the log" autoComplete="off" required autoFocus />
          <input ref={files} type="file" accept="image/*" multiple />
          <button name="send">Send</button>
          {isBusy && (
            <button name="stop" type="button" onClick={stop}>
              Stop
            </button>
          )}
          {!isBusy && messages.length > 0 && (
            <button name="again" type="button" onClick={() => regenerate()}>
              Answer again
            </button>
          )}
        </form>
      </main>
    </>
  )
}

type ListedChat = ListedSession<{ title: string }>

async function listLatestChats(signal: AbortSignal): Promise<ListedChat[]> {
  const chats: ListedChat[] = []
  for await (const chat of client.list('chat', { tag: `user:${user}`, signal })) if (chats.push(chat) === 50) break
  return chats
}

/** Loads the list again whenever the status of the open chat changes. */
function ChatList({ status }: { status: string }) {
  const [chats, setChats] = useState<ListedChat[]>([])
  useEffect(() => {
    const stale = new AbortController()
    listLatestChats(stale.signal).then(setChats, error => stale.signal.aborted || console.error(error))
    return () => stale.abort()
  }, [status])

  return (
    <nav>
      <a href={linkTo(`chat:${encodeURIComponent(user)}:${crypto.randomUUID()}`)}>New chat</a>
      {chats.map(({ id, order, summary }) => (
        <a key={id} href={linkTo(id)}>
          {summary.title} <time>{new Date(order).toLocaleString()}</time>
        </a>
      ))}
    </nav>
  )
}

createRoot(document.body.appendChild(document.createElement('div'))).render(
  <Chat id={params.get('id') ?? `chat:${encodeURIComponent(user)}:first`} />,
)
