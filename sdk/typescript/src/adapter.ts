// Additional exports for code that integrates another library with Baton, as ai.ts and yjs.ts do; see
// docs/guides/handlers.md.
export { type AccessMark, hasLostAccess, markAccess } from './access.js'
export { beforeHandler, type DeclaredBy, type Definition, type Handler, type Or } from './define.js'
export { beforeUse } from './memory.js'
export type { Parsed, Schemas } from './schema.js'
export { runHasEnded } from './strays.js'
export type { StreamTypes } from './streams/definition.js'
