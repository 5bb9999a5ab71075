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

  /**
   * Creates a handler's `state` object, whose fields read and write `draft`, the handler's private copy of the state.
   * The object is not extensible, so an assignment to an undeclared field throws instead of being lost.
   */
  createObject(draft: Draft): object {
    const object = Object.defineProperty({}, draftKey, { value: draft })
    for (const [key, accessor] of this.#accessors) Object.defineProperty(object, key, accessor)
    return Object.preventExtensions(object)
  }
}

/** One handler run's copy of a state field's value, and whether the handler has assigned to it. */
interface Copy {
  value: unknown
  assigned: boolean
}

/** One handler run's private copy of the state fields that the handler has used. */
export class Draft {
  readonly #used = new Map<Field, Copy>()
  #ended = false

  /**
   * `base` is the session's stored state. `writable` is true if the handler may change the state. Assignments inside a
   * field's default value are then tracked, so that the field is stored even if it still equals the default.
   */
  constructor(
    readonly base: State,
    private readonly writable = false,
  ) {}

  /** Creates the object that the handler gets as `tx.state` or `view.state`. */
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

  /** Returns the keys of the fields that were read or written. */
  usedKeys(): string[] {
    return [...this.#used.keys()].map(field => field.key)
  }

  checkOpen(): void {
    if (this.#ended)
      throw runHasEnded(new Error('tx was used after its handler had returned: await the work, or move it to a task'))
  }

  end(): void {
    this.#ended = true
  }

  /**
   * Returns the state fields that the handler has changed, as JSON texts. A field that is not stored, and whose default
   * value was only read, does not count as changed.
   */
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
 * Sets `copy.assigned` when a handler assigns to a property, at any depth, of `value`, a state field's default value.
 * Comparing values would miss an assignment that equals the default. The field would then not be stored, and would
 * change if a later release changed the default. Accessors are used because structuredClone rejects a Proxy.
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
  // Make console.log show the properties' values instead of [Getter/Setter].
  Object.defineProperty(value, Symbol.for('nodejs.util.inspect.custom'), {
    value: () => (Array.isArray(value) ? [...value] : { ...value }),
  })
}

/**
 * The private copy of the state on which the `migrate` hook works. Here `tx.state` is a plain object with the fields
 * that are stored, whether or not the type declares them.
 */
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
