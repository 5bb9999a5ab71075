// The two sides of the differential test: a page and a route of the AI SDK alone, and a page and an app of Baton that crash.
import assert from 'node:assert/strict'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { Chat } from '@ai-sdk/react'
import { convertToModelMessages, createUIMessageStreamResponse, DefaultChatTransport, isToolUIPart } from 'ai'
import { connect } from 'baton-sdk/client'
import { bytes, draw, Player, stopWhen } from './script.js'

const isIdle = chat => chat.status === 'ready' || chat.status === 'error'
const partsIn = (chat, state) =>
  chat.lastMessage?.parts.filter(part => isToolUIPart(part) && part.state === state) ?? []

/** A user who takes the actions of a script in the page `chat`. */
class Side {
  /** The ids of the messages that the app has refused once. */
  #refused = new Set()
  /** The ids of the answers that have failed. */
  #failed = new Set()

  constructor(actions, keyOf, patienceMs) {
    this.player = new Player(actions, keyOf)
    this.patienceMs = patienceMs
  }

  async until(what, condition) {
    for (const deadline = Date.now() + this.patienceMs; !(await condition()); await sleep(25))
      assert.ok(Date.now() < deadline && !this.isStopped, `timed out: ${what}`)
  }

  refuses(message) {
    const name = `${this.player.action} ${message.id}`
    const action = this.player.actions[this.player.action]
    return (
      action.isRefusedOnce &&
      ['send', 'edit'].includes(action.type) &&
      this.#refused.size < this.#refused.add(name).size
    )
  }

  pageOptions(chat) {
    const onToolCall = ({ toolCall }) => {
      if (toolCall.toolName !== 'locate') return
      this.hasResponded = true
      void chat().addToolOutput({
        tool: 'locate',
        toolCallId: toolCall.toolCallId,
        output: this.player.locate(toolCall),
      })
    }
    return { onToolCall }
  }

  /** Takes an action, and resolves when the chat has come to rest. */
  async take({ n, type, target, fileSize, isRefusedOnce }) {
    const { chat } = this
    const pick = messages => messages[Math.floor(target * messages.length)]
    const question = pick(chat.messages.filter(message => message.role === 'user'))
    const files = fileSize
      ? [{ type: 'file', mediaType: 'image/png', url: `data:image/png;base64,${bytes(fileSize, n)}` }]
      : []
    this.player.action = n
    const shown = chat.messages.filter(message => message.parts.length > 0)
    const retried = { regenerate: shown[shown.indexOf(question) + 1], continue: shown.at(-1) }[type]
    if (this.#failed.has(retried?.id)) return // see differences.js
    const { modelRequests } = this.player
    if (type === 'send' || type === 'edit') {
      const kept = type === 'edit' ? (question?.parts.filter(part => part.type === 'file') ?? []) : []
      await chat.sendMessage({
        text: `question ${n}`,
        files: [...kept, ...files],
        messageId: type === 'edit' ? question?.id : undefined,
      })
      if (isRefusedOnce) assert.equal(chat.lastMessage.parts.at(-1).text, `question ${n}`)
      if (isRefusedOnce) await chat.regenerate()
    } else if (type === 'regenerate' && question) {
      await chat.regenerate({ messageId: question.id })
    } else if (
      type === 'continue' &&
      question &&
      chat.lastMessage.role === 'assistant' &&
      chat.lastMessage.parts.length > 0
    ) {
      await chat.sendMessage()
    } else if (type === 'remove' && question) {
      await this.remove(pick(chat.messages.filter(message => message.parts.length > 0)).id)
    } else if (type === 'clear') {
      await this.clear()
    }
    for (await this.rest(); partsIn(this.chat, 'approval-requested').length > 0; await this.rest()) {
      for (const { approval, input } of partsIn(this.chat, 'approval-requested')) {
        this.hasResponded = true
        await this.chat.addToolApprovalResponse({ id: approval.id, approved: input.approves })
      }
    }
    const { error, lastMessage } = this.chat
    if (error && this.player.modelRequests > modelRequests && lastMessage.role === 'assistant')
      this.#failed.add(lastMessage.id)
  }
}

export class PlainSide extends Side {
  constructor(actions) {
    super(actions, () => 'none', 30_000)
    const point = async (name, isMail) => {
      if (isMail) this.player.countMail(name)
    }
    const route = async (_, { body }) => {
      const { messages } = JSON.parse(body)
      if (messages.at(-1).role === 'user') this.chat.pendingApprovalMessageId = undefined // see differences.js
      if (messages.at(-1).role === 'user' && this.refuses(messages.at(-1)))
        return new Response('no credit', { status: 402 })
      const stream = this.player.respond(
        // See differences.js for the callback.
        { messages: await convertToModelMessages(messages), stopWhen, onToolExecutionStart: () => setImmediate() },
        point,
        messages,
      )
      // Only an answer that goes on keeps its id.
      const messageId = messages.at(-1).role === 'assistant' ? messages.at(-1).id : crypto.randomUUID()
      const withId = new TransformStream({
        transform: (chunk, out) => out.enqueue(chunk.type === 'start' ? { ...chunk, messageId } : chunk),
      })
      return createUIMessageStreamResponse({ stream: stream.pipeThrough(withId) })
    }
    const sendAutomaticallyWhen = () => {
      const isDue =
        this.hasResponded &&
        partsIn(this.chat, 'approval-requested').length + partsIn(this.chat, 'input-available').length === 0
      if (isDue) this.hasResponded = false
      return isDue
    }
    this.chat = new Chat({
      ...this.pageOptions(() => this.chat),
      transport: new DefaultChatTransport({ fetch: route }),
      sendAutomaticallyWhen,
    })
  }

  remove(id) {
    this.chat.messages = this.chat.messages.filter(message => message.id !== id)
  }
  clear() {
    this.chat.messages = []
  }
  rest() {
    return this.until('the plain chat rests', async () => isIdle(this.chat) && (await sleep(0), isIdle(this.chat)))
  }
}

/** Each action meets at most so many faults, because a node slows a task down that loses app after app. */
const faultsMax = 2

export class BatonSide extends Side {
  /** The faults so far, and how many of them may make the app ask the model again. */
  faults = []
  repeats = 0
  #passed = new Map()
  #app
  #leave

  /** `sdk` has the exports of baton-sdk, baton-sdk/ai and baton-sdk/ai/react. */
  constructor(actions, { sdk, world, seed, name, patienceMs }) {
    super(actions, sdk.idempotencyKeyOf, patienceMs)
    Object.assign(this, { sdk, world, seed, name, id: `${name}:${name}:1` })
    this.session = world.backEnd.session(this.id)
  }

  async start() {
    await this.#startApp()
    this.reload()
  }

  async stop() {
    this.isStopped = true
    this.#leave?.()
    await (await this.#app)?.close()
  }

  remove(id) {
    return this.chat.removeMessages([id])
  }
  clear() {
    return this.chat.clear()
  }

  reload() {
    this.#leave?.()
    if (this.isStopped) return
    const client = connect({
      nodes: this.world.nodes,
      credentials: this.world.token(this.name, 3600),
      timeoutMs: 60_000,
    })
    const chat = new this.sdk.BatonChat(client, this.id, { ...this.pageOptions(() => chat), pageSize: 100 })
    this.chat = chat
    this.#leave = chat.follow()
  }

  /** Waits until the page has all that the session has, and nothing goes on. */
  async rest() {
    await this.until('the chat rests', async () => {
      const { chat } = this
      const shown = chat.messages
      if (!isIdle(chat) || shown.some(({ parts }) => parts.some(part => part.url?.startsWith('baton-file:'))))
        return false
      const entries = await this.session
        .query('entries', { limit: 100 })
        .catch(error => (error.code === 'unknown_session' ? [] : Promise.reject(error)))
      const isRunning =
        entries.length > 0 &&
        (await this.session.query('content', { number: entries.at(-1).number, from: 1e7 })).running
      const isWhole = entries.map(entry => entry.id).join() === shown.map(message => message.id).join()
      const waitsForPage = partsIn(chat, 'input-available').length > 0
      return !isRunning && isWhole && !waitsForPage && chat === this.chat && shown === chat.messages && isIdle(chat)
    })
  }

  /** Returns the fault that strikes at a point. It depends on the seed and the point's name, and not on timing. */
  #drawFault(point, kinds) {
    const { action } = this.player
    const name = `${action} ${point}`
    const count = (this.#passed.get(name) ?? 0) + 1
    this.#passed.set(name, count)
    const kind = kinds[Math.floor(draw(this.seed, name, count) * 9)]
    if (!kind || this.faults.filter(fault => fault.startsWith(`${action} `)).length >= faultsMax) return undefined
    this.faults.push(`${name}: ${kind}`)
    if (kind === 'reload') this.reload()
    return kind
  }

  #startApp() {
    const { defineChat, serve, AppError } = this.sdk
    const life = { isCrashed: false, commits: new Set() }
    const never = new Promise(() => {})
    const crash = () => {
      life.isCrashed = true
      this.#app = this.#app.then(app => app?.close()).then(() => (this.isStopped ? undefined : this.#startApp()))
      return never
    }
    // A process that has crashed does nothing more.
    const point = async (name, isMail) => {
      if (life.isCrashed) return never
      if (isMail)
        return this.until('the result is saved', () => life.isCrashed || life.commits.has(name)).then(
          () => life.isCrashed && never,
          () => never,
        )
      const isWord = name.startsWith('word')
      const fault = this.#drawFault(name, ['crash', 'reload', isWord ? 'cut' : 'crash'])
      if (fault && fault !== 'reload') await sleep(150) // so that pages have the chunks before it
      if (life.isCrashed) return never
      if (fault && fault !== 'reload' && isWord) this.repeats++
      return fault === 'crash' ? crash() : fault === 'cut'
    }
    // A run counts when its result is saved, also by a later attempt that has found it among the outputs. Before that, it may be repeated.
    const countMails = chunks => {
      for (const { toolCallId } of chunks.filter(
        chunk => chunk.type === 'tool-output-available' && chunk.providerExecuted,
      )) {
        this.player.countMail(toolCallId)
        life.commits.add(toolCallId)
      }
    }
    const chat = defineChat(turn => this.player.respond(turn, point), {
      stopWhen,
      onRequest: (_, { message }) => {
        if (message && this.refuses(message)) throw new AppError('no_credit')
      },
      queries: {
        sizes: view =>
          Promise.all(['content', 'queued', 'fileRecords', 'filePieces', 'looseFiles'].map(name => view[name].size())),
      },
    })
    const answer = chat.tasks.get('answer')
    const watch = task =>
      Object.create(task, {
        emit: { value: async progress => life.isCrashed || task.emit(progress) },
        call: {
          value: async (name, input) => {
            if (life.isCrashed) throw new Error('crashed')
            const last = name === 'save' ? input.chunks.at(-1) : { type: name }
            // The model's next response may have begun, and a step is not durable before a tool of it has begun or the answer has ended.
            const fault = /^(tool-exec|tool-output|finish$|upload)/.test(last.type)
              ? this.#drawFault(`${last.type} ${last.toolCallId}`, ['before', 'after', 'reload'])
              : undefined
            if (fault === 'before' || fault === 'after')
              this.repeats += last.type === 'tool-execution-start' && fault === 'after' ? 0 : 2
            if (fault !== 'before') await task.call(name, input)
            if (fault !== 'before' && name === 'save') countMails(input.chunks)
            if (fault === 'before' || fault === 'after') throw (void crash(), new Error('crashed'))
          },
        },
      })
    const run = async (task, input) => {
      life.commits.clear()
      const [outcome] = await Promise.allSettled([answer(watch(task), input)])
      if (life.isCrashed)
        await new Promise(resolve => (task.signal.aborted ? resolve() : task.signal.addEventListener('abort', resolve)))
      return outcome.status === 'fulfilled' ? outcome.value : Promise.reject(outcome.reason)
    }
    chat.tasks.set('answer', Object.assign(run, { options: { ...answer.options, backoffMs: 10 } }))
    const options = {
      nodes: this.world.nodes,
      token: this.world.appToken,
      handleSignals: false,
      graceMs: 0,
      log: { info() {}, error() {} },
    }
    return (this.#app = serve({ [this.name]: chat }, options))
  }
}
