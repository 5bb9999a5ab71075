import type { Changes, State } from './cache.js'
import { decode, encode } from './json.js'

/** A declared field of a session type's state. */
interface Field { key: string; subject: string; defaultText: string | undefined }

const draftKey = Symbol('draft')
interface StateObject { [draftKey]: Draft }

/** Creates the `state` objects of one session type. Each field is an accessor, so it is parsed on first use. */
export class StateShape {
  readonly #accessors: [string, PropertyDescriptor][]

  constructor(defaults: object) {
    this.#accessors = Object.entries(defaults).map(([key, value]) => {
      const subject = `state.${key}`
      const field: Field = { key, subject, defaultText: encode(value, subject) }
      return [key, {
        enumerable: true,
        get(this: StateObject) { return this[draftKey].read(field) },
        set(this: StateObject, value: unknown) { this[draftKey].write(field, value) },
      }]
    })
  }

  /** The object is not extensible: an assignment to an undeclared field throws, and is not lost silently. */
  createObject(draft: Draft): object {
    const object = Object.defineProperty({}, draftKey, { value: draft })
    for (const [key, accessor] of this.#accessors) Object.defineProperty(object, key, accessor)
    return Object.preventExtensions(object)
  }
}

/** One run's own copy of the fields that its handler has used. */
export class Draft {
  readonly #used = new Map<Field, { value: unknown; assigned: boolean }>()
  #ended = false

  constructor(readonly base: State) {}

  read(field: Field): unknown {
    let copy = this.#used.get(field)
    if (!copy) this.#used.set(field, copy = { value: decode(this.base.get(field.key) ?? field.defaultText), assigned: false })
    return copy.value
  }

  write(field: Field, value: unknown): void {
    this.checkOpen()
    this.#used.set(field, { value, assigned: true })
  }

  checkOpen(): void {
    if (this.#ended) throw new Error('tx was used after its handler had returned: await the work, or move it to a task')
  }

  end(): void { this.#ended = true }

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
