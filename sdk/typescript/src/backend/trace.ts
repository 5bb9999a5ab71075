/** The part of what @opentelemetry/api registers globally that passes a trace on. */
interface OpenTelemetry {
  context?: { active(): unknown }
  propagation?: { inject(context: unknown, carrier: Record<string, string>, set: typeof setter): void }
}

const registry = Symbol.for('opentelemetry.js.api.1')
const setter = { set: (carrier: Record<string, string>, name: string, value: string) => (carrier[name] = value) }

/** Returns the `traceparent` of the program's active span. An instrumentation adds that to `fetch`, but not to a socket. */
export function activeTraceparent(): string | undefined {
  const { context, propagation }: OpenTelemetry = Reflect.get(globalThis, registry) ?? {}
  const carrier: Record<string, string> = {}
  if (context) propagation?.inject(context.active(), carrier, setter)
  return carrier.traceparent
}
