// The types that a session type gives to the inputs and replies of its handlers.
export type AnyType = { types: { calls: any; queries: any } }
type InputOf<H> = H extends { schema: { '~standard': { types?: { input: infer Input } | undefined } } } ? Input
  : H extends (context: any, ...input: infer Input) => any ? (Input extends [] ? void : Input[0]) : unknown

/** The handlers that `call` accepts: calls and queries. */
export type Calls<T extends AnyType> = T['types']['calls'] & T['types']['queries']
export type Queries<T extends AnyType> = T['types']['queries']
/** The arguments after a method's name: the handler's input, which is optional if it may be undefined. */
export type Arguments<H, Options> = undefined extends InputOf<H> ? [input?: InputOf<H>, options?: Options] : [input: InputOf<H>, options?: Options]
/** A handler's reply. Undefined arrives as null. */
export type Reply<H> = 0 extends 1 & H ? any : H extends (...args: any) => infer R ? NullIfVoid<Awaited<R>> : unknown
type NullIfVoid<R> = R extends void ? null : R
