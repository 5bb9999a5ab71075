import { serve } from 'baton-sdk'
import { chat } from './chat.ts'

await serve({ chat })
