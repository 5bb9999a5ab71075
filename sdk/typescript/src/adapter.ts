// What the adapter of a library may need in addition to index.ts; see docs/reference/typescript.md.
export { type AccessMark, hasLostAccess, markAccess } from './access.js'
export { beforeHandler, type DeclaredBy, type Definition, type Handler, type Or } from './define.js'
export { beforeUse } from './memory.js'
export type { Parsed, Schemas } from './schema.js'
export { runHasEnded } from './strays.js'
export type { StreamTypes } from './streams/definition.js'
