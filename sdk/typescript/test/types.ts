// Type tests: this file is compiled, and never runs.
import { call, defineSession, list, map, query, serve, task } from 'baton-sdk'
import { connect } from 'baton-sdk/client'
import { testSession } from 'baton-sdk/testing'
import { z } from 'zod'

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
declare function expectType<Want>(): <Got>(value: Got, ...mismatch: Same<Got, Want> extends true ? [] : [never]) => void

const Item = z.object({ sku: z.string(), count: z.number().default(1) })
type Item = z.output<typeof Item>

const cart = defineSession({
  state: { items: [] as Item[], paid: false },
  calls: {
    add: call(Item, (tx, item) => {
      expectType<Item>()(item)
      expectType<boolean>()(tx.state.paid)
      // @ts-expect-error: not a field
      tx.state.other = 1
      return tx.state.items.push(item)
    }),
    clear: call(async tx => { tx.state.items = [] }, { internal: true }),
    pay: call((tx, paid: boolean) => tx.state.paid = paid),
    plain: (tx, sku: string) => tx.state.items.find(item => item.sku === sku),
  },
  queries: {
    items: query(view => view.state.items),
    has: query(z.string(), (view, sku) => {
      // @ts-expect-error: a query cannot push
      view.push('a')
      // @ts-expect-error: a query cannot assign
      view.state.paid = true
      return view.state.items.some(item => item.sku === sku)
    }),
    size: view => view.state.items.length,
  },
  alarms: { empty: tx => { expectType<Item[]>()(tx.state.items) } },
  tasks: {
    charge: task(async (t, cents: number) => ({ receipt: t.idempotencyKey, cents }), {
      done(tx, { result, error }) {
        expectType<boolean>()(tx.state.paid)
        if (!error) expectType<string>()(result.receipt)
      },
    }),
    plain: async t => t.emit(1),
  },
})

await serve({ cart })

const session = connect().session<typeof cart>('cart:7')
expectType<number>()(await session.call('add', { sku: 'tea' }))
expectType<null>()(await session.call('clear'))
expectType<boolean>()(await session.call('pay', true, { open: true }))
expectType<Item | null>()(await session.call('plain', 'tea'))
expectType<Item[]>()(await session.call('items'))
expectType<boolean>()(await session.query('has', 'tea'))
expectType<number>()((await session.snapshot('size')).value)
// @ts-expect-error: wrong input
await session.call('add', { sku: 1 })
// @ts-expect-error: missing input
await session.call('pay')
// @ts-expect-error: wrong input
await session.call('plain', 1)
// @ts-expect-error: unknown method
await session.call('nothing')
// @ts-expect-error: not a query
await session.query('add', { sku: 'tea' })

const untyped = connect().session('cart:7')
expectType<any>()(await untyped.call('anything', { a: 1 }))
await untyped.query('anything')

const tested = testSession(cart, { state: { paid: true } })
expectType<number>()(await tested.call('add', { sku: 'tea' }))
expectType<Item[]>()(tested.state.items)

const chat = defineSession({
  state: { title: '' },
  collections: { messages: list<Item>(), blobs: map.ofBytes() },
  calls: {
    say: call(Item, (tx, item) => tx.messages.append(item)),
    store: (tx, key: string) => {
      // @ts-expect-error: not bytes
      tx.blobs.set(key, 'text')
      // @ts-expect-error: not a list
      tx.blobs.append(new Uint8Array())
    },
  },
  queries: {
    history: query((view, before?: number) => view.messages.read({ before, limit: 50, reverse: true })),
    first: query(z.null(), async view => {
      // @ts-expect-error: a query cannot append
      view.messages.append({ sku: '', count: 1 })
      expectType<Uint8Array | undefined>()(await view.blobs.get('a'))
    }),
  },
  tasks: {
    answer: task(async t => {
      expectType<string>()((await t.state()).title)
      return (await t.messages.get(1))!
    }, { done(tx, { result }) { if (result) tx.messages.append(result) } }),
  },
})

expectType<number>()(await connect().session<typeof chat>('chat:1').call('say', { sku: 'tea' }))
expectType<Item | undefined>()((await connect().session<typeof chat>('chat:1').query('history')).items[0]?.value)
expectType<{ number: number; value: Item }[]>()(testSession(chat).items('messages'))

defineSession({ collections: { notes: list<string>() }, calls: { add: call(z.string(), (tx, note) => expectType<number>()(tx.notes.append(note))) } })
