import type { Changes, State } from './cache.js'
import { decode, encode } from './json.js'
import { runHasEnded } from './strays.js'

/** A declared field of a session type's state. */
interface Field {
  key: string
  subject: string
  defaultText: string | undefined
}

const draftKey = Symbol('draft')
interface StateObject {
  [draftKey]: Draft
}

/** Creates the `state` objects of one session type. Each field is an accessor, so it is parsed on first use. */
export class StateShape {
  readonly #accessors: [string, PropertyDescriptor][]

  constructor(defaults: object) {
    this.#accessors = Object.entries(defaults).map(([key, value]) => {
      const subject = `state.${key}`
      const field: Field = { key, subject, defaultText: encode(value, subject) }
      return [
        key,
        {
          enumerable: true,
          get(this: StateObject) {
            return this[draftKey].read(field)
          },
          set(this: StateObject, value: unknown) {
            this[draftKey].write(field, value)
          },
        },
      ]
    })
  }

  /** The object is not extensible: an assignment to an undeclared field throws, and is not lost silently. */
  createObject(draft: Draft): object {
    const object = Object.defineProperty({}, draftKey, { value: draft })
    for (const [key, accessor] of this.#accessors) Object.defineProperty(object, key, accessor)
    return Object.preventExtensions(object)
  }
}

/** The value of a field in a run. */
interface Copy {
  value: unknown
  assigned: boolean
}

/** One run's own copy of the fields that its handler has used. */
export class Draft {
  readonly #used = new Map<Field, Copy>()
  #ended = false

  /** A draft that is `writable` also notices assignments within a default. */
  constructor(
    readonly base: State,
    private readonly writable = false,
  ) {}

  /** Returns the `state` of the run's handler. */
  createState(shape: StateShape): object {
    return shape.createObject(this)
  }

  read(field: Field): unknown {
    let copy = this.#used.get(field)
    if (!copy) {
      const stored = this.base.get(field.key)
      copy = { value: decode(stored ?? field.defaultText), assigned: false }
      if (stored === undefined && this.writable) watchAssignments(copy.value, copy)
      this.#used.set(field, copy)
    }
    return copy.value
  }

  write(field: Field, value: unknown): void {
    this.checkOpen()
    this.#used.set(field, { value, assigned: true })
  }

  checkOpen(): void {
    if (this.#ended)
      throw runHasEnded(new Error('tx was used after its handler had returned: await the work, or move it to a task'))
  }

  end(): void {
    this.#ended = true
  }

  /** Returns the fields that differ from the base. A default that was only read is not a change. */
  collectChanges(): Changes {
    const changes = new Map<string, string | undefined>()
    for (const [field, { value, assigned }] of this.#used) {
      const text = encode(value, field.subject)
      const before = this.base.get(field.key) ?? (assigned ? undefined : field.defaultText)
      if (text !== before) changes.set(field.key, text)
    }
    return changes
  }
}

/**
 * Sets `copy.assigned` when a property of `value` is assigned, at any depth. A comparison would miss an assignment of the
 * value that the default has, and a later default would then replace it. Unlike a Proxy, accessors pass structuredClone.
 */
function watchAssignments(value: unknown, copy: Copy): void {
  if (typeof value !== 'object' || value === null) return
  for (const [key, initial] of Object.entries(value)) {
    watchAssignments(initial, copy)
    let current = initial
    Object.defineProperty(value, key, {
      get: () => current,
      set(next) {
        current = next
        copy.assigned = true
      },
    })
  }
  // Otherwise console.log shows [Getter/Setter].
  Object.defineProperty(value, Symbol.for('nodejs.util.inspect.custom'), {
    value: () => (Array.isArray(value) ? [...value] : { ...value }),
  })
}

/** The draft of `migrate`. Its state is a plain object with the fields that are stored, whether or not the type declares them. */
export class MigrationDraft extends Draft {
  readonly #fields: Record<string, unknown> = Object.fromEntries(
    [...this.base].map(([key, text]) => [key, decode(text)]),
  )

  override createState(): object {
    return this.#fields
  }

  override collectChanges(): Changes {
    const changes = new Map<string, string | undefined>()
    for (const key of new Set([...this.base.keys(), ...Object.keys(this.#fields)])) {
      const text = Object.hasOwn(this.#fields, key) ? encode(this.#fields[key], `state.${key}`) : undefined
      if (text !== this.base.get(key)) changes.set(key, text)
    }
    return changes
  }
}
