import type { CallOptions, Data, Listener, Session } from './baton.js'

/** Calls a method, once, and returns its response. The default request is {}. */
export function call<Res = unknown>(session: Session, method: string, request?: unknown, options?: CallOptions): Promise<Res>
/** Queries a read-only method, and returns its response. The default request is {}. */
export function query<Res = unknown>(session: Listener, method: string, request?: unknown, options?: CallOptions): Promise<Res>
/** Returns the topic and the value of a push, or {} if it is not a push of a JSON topic. The topic of a task's output is the task's name, and its value an Output. */
export function decodePush<T = unknown>(push: Data): { topic?: string, value?: T }

/** A value that a task has emitted, with its index from 0. With discard it has no value, and the values from index on are void. */
export interface Output<T> { key?: string, attempt: number, index: number, discard?: boolean, value?: T }
