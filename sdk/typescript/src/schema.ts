import { InvalidValueError } from './refusals.js'

/** The part of Standard Schema v1 (standardschema.dev) that is used. Zod, Valibot and ArkType implement it. */
export interface Schema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

export type Validation<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] }

export interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

export type Schemas = Record<string, Schema<any, any>>

/** The input type of the schema `S`: the values that it accepts. */
export type Accepted<S> = S extends Schema<infer Input, any> ? Input : never
export type Parsed<S> = S extends Schema<any, infer Output> ? Output : never

const unchecked: Schema<any> = { '~standard': { version: 1, validate: value => ({ value }) } }

/**
 * Declares the type of a value for the compiler only. Use it in place of a Standard Schema if the values need no check
 * at run time.
 */
export function shape<T = void>(): Schema<NoInfer<T>> {
  return unchecked
}

export function isSchema(value: unknown): value is Schema {
  return '~standard' in Object(value)
}

/** Formats the first five validation issues as an error message. `subject` names the validated value. */
export function describeIssues(subject: string, issues: readonly Issue[]): string {
  return issues
    .slice(0, 5)
    .map(
      ({ path = [], message }) =>
        `${[subject, ...path.map(step => String(typeof step === 'object' ? step.key : step))].join('.')}: ${message}`,
    )
    .join('; ')
}

/**
 * Validates a value, and returns the schema's output, or the value itself if there is no schema. Throws a TypeError if
 * the schema rejects the value.
 */
export function parse(schema: Schema | undefined, value: unknown, subject: string): unknown {
  if (!schema || schema === unchecked) return value
  const result = schema['~standard'].validate(value)
  if (result instanceof Promise) {
    result.catch(() => {})
    throw new InvalidValueError(`the schema of ${subject} must not be asynchronous`)
  }
  if (result.issues)
    throw new InvalidValueError(describeIssues(subject, result.issues), `${subject} does not match its schema`)
  return result.value
}
