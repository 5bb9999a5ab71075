// The app, for the SDK of either release.
import { isStepCount, streamText } from 'ai'
import { serve } from 'baton-sdk'
import { defineChat } from 'baton-sdk/ai'
import { counter, doc, settings } from './common.mjs'

const chat = defineChat(turn => streamText({ ...turn, ...settings }), { stopWhen: isStepCount(10) })

await serve({ chat, counter, doc })
