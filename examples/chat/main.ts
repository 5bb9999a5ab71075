import { serve } from 'baton-sdk'
import { chatList } from './chat-list.ts'
import { chat } from './chat.ts'

await serve({ chat, chats: chatList })
