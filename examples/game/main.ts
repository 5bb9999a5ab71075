import { serve } from 'baton-sdk'
import { lobby, table } from './game.ts'

await serve({ lobby, table })
