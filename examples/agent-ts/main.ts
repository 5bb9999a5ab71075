import { serve } from 'baton-sdk'
import { defineChat } from './agent.ts'
import { modelFromEnv } from './model.ts'

// Stands in for an email service, which would drop a repeated idempotency key.
async function logEmail(email: string, idempotencyKey: string) {
  console.log('sending', { email, idempotencyKey })
}

await serve({ chat: defineChat(modelFromEnv(), logEmail) })
