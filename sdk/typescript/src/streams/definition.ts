// The types and the validation of the `streams` option of `defineSession`.
import { checkName } from '../protocol.js'
import { type Accepted, isSchema, type Parsed, type Schema } from '../schema.js'
import type { Postponable, Stream, StreamEnd, StreamInfo } from './types.js'

/**
 * The schemas in a stream's definition. Without a schema for the opening argument or for the client's messages, that
 * type is inferred from the parameter of the `open` or `message` hook.
 */
export interface StreamOptions {
  /**
   * A schema or a `shape` for the argument with which a client opens the stream. An argument that the schema rejects
   * fails with `bad_payload`.
   */
  argument?: Schema<any, any>
  /** A schema or a `shape` for the client's messages. A message that the schema rejects closes the stream with `bad_payload`. */
  incoming?: Schema<any, any>
  /**
   * The type of the messages that the session sends to the client, declared with `shape<T>()`. Nothing checks them at
   * run time.
   */
  outgoing?: Schema<any, any>
  /**
   * The type of the stream's `data` property, in which handlers keep their own data for each stream. Declare it with
   * `shape<T>()`. Nothing checks it at run time.
   */
  data?: Schema<any, any>
}

/** The hooks of a stream. Each runs in a transaction, and each event of the stream is committed once and in order. */
export interface StreamHooks<Context, Options = {}, Name extends string = string> {
  /** Runs when a client opens the stream. If it throws, the stream is refused, and `close` does not run. */
  open?: (tx: Context, s: StreamOf<Options, Name>, argument: ValueOf<Options, 'argument'>) => unknown
  /**
   * Runs for each message of the client: a string, a Uint8Array or a JSON value. If it throws or is missing, the stream
   * closes with an error, and later messages never run.
   */
  message?: (tx: Context, s: StreamOf<Options, Name> & Postponable, message: ValueOf<Options, 'incoming'>) => unknown
  /**
   * Runs when the client has called `end`, and so will send no more messages. The stream stays open until a handler
   * closes it.
   */
  end?: (tx: Context, s: StreamOf<Options, Name>) => unknown
  /**
   * Runs after the stream has closed, for whatever reason, and cannot send. If it throws, it is retried like an alarm.
   */
  close?: (tx: Context, s: StreamInfo<ValueOf<Options, 'data'>, Name>, end: StreamEnd) => unknown
}

type ValueOf<Options, Part> = Part extends keyof Options ? Parsed<Options[Part]> : any
type OptionsOf<All, Name> = Name extends keyof All ? All[Name] : {}
type StreamOf<Options, Name extends string> = Stream<ValueOf<Options, 'outgoing'>, ValueOf<Options, 'data'>, Name>

/**
 * The type of the `streams` option of `defineSession`. `Names` is the union of the streams' names, and `Options` has
 * each stream's schemas. The compiler infers both before it looks at any hook, so they can give the hooks' parameters
 * their types.
 */
export type StreamDefinitions<Context, Names extends string, Options> = {
  [Name in keyof Options]: { [Part in keyof Options[Name]]: Options[Name][Part] }
} & { [Name in Names]: StreamOptions & StreamHooks<Context, NoInfer<OptionsOf<Options, Name>>, Name> }

/** Maps each stream's name to the type of the stream object that handlers get, as from `tx.stream`. */
export type OpenStreams<Names extends string, Options> = { [Name in Names]: StreamOf<OptionsOf<Options, Name>, Name> }

type InputOf<Definition, Part, Hook> = Part extends keyof Definition
  ? Accepted<Definition[Part]>
  : Hook extends keyof Definition
    ? Definition[Hook] extends (tx: any, s: any, ...input: infer Input) => any
      ? Input extends []
        ? void
        : Input[0]
      : unknown
    : void

/**
 * Maps each stream's name to the types that its clients use: the `argument` that opens it, the `input` messages to the
 * session, and the `output` messages to the client.
 */
export type StreamTypes<Definitions> = {
  [Name in keyof Definitions]: {
    argument: InputOf<Definitions[Name], 'argument', 'open'>
    input: InputOf<Definitions[Name], 'incoming', 'message'>
    output: ValueOf<Definitions[Name], 'outgoing'>
  }
}

/** A stream's schemas and hooks, with the loose types that the SDK uses internally to call them. */
export type StreamDefinition = StreamOptions & { [Hook in keyof StreamHooks<any>]?: (...args: any[]) => unknown }

const hookNames = ['open', 'message', 'end', 'close']
const schemaNames = ['argument', 'incoming', 'outgoing', 'data']

/**
 * Validates the `streams` option of `defineSession`, and returns it as a Map. Throws a TypeError for an invalid name,
 * hook or schema, or an unknown property.
 */
export function indexStreams(streams: Record<string, StreamDefinition> = {}): Map<string, StreamDefinition> {
  for (const [name, definition] of Object.entries(streams)) {
    checkName('stream', name)
    if (typeof definition !== 'object' || definition === null)
      throw new TypeError(`the stream "${name}" is not an object with the hooks ${hookNames.join(', ')}`)
    for (const [part, value] of Object.entries(definition)) if (value !== undefined) checkPart(name, part, value)
  }
  return new Map(Object.entries(streams))
}

function checkPart(stream: string, part: string, value: unknown): void {
  const subject = `${part} of the stream "${stream}"`
  if (hookNames.includes(part)) {
    if (typeof value !== 'function') throw new TypeError(`${subject} is not a function`)
  } else if (schemaNames.includes(part)) {
    if (!isSchema(value)) throw new TypeError(`${subject} is neither a Standard Schema nor a result of shape()`)
  } else {
    throw new TypeError(`${subject} is unknown: use ${[...hookNames, ...schemaNames].join(', ')}`)
  }
}
