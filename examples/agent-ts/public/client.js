// The client of Baton's HTTP API. This file has no imports and needs only fetch, so a page can load it as it is.
/** A refusal by the cluster or a handler, or a deadline that has passed. */
export class BatonError extends Error {
    name = 'BatonError';
    /** One of Baton's codes, such as `unknown_session`; see docs/errors.md. */
    code;
    /** The code of the handler's AppError, if `code` is `application_error`. */
    appCode;
    /** The HTTP status, or 0 if there was no response. */
    status;
    /** A retry with `idempotencyKey` may succeed. The request may have taken effect already. */
    retryable;
    /** The key that the failed request had, if it can change the session. */
    idempotencyKey;
    constructor(code, message, details = {}) {
        super(message, details.cause === undefined ? undefined : { cause: details.cause });
        this.code = code;
        this.appCode = details.appCode;
        this.status = details.status ?? 0;
        this.retryable = details.retryable ?? false;
    }
}
/** Returns a client. It opens no connection, and has nothing to close. It throws a TypeError without nodes. */
export function connect(options = {}) { return new Client(options); }
export class Client {
    #transport;
    #token;
    constructor(options) {
        const env = globalThis.process?.env;
        const given = options.nodes ?? env?.BATON_NODES ?? globalThis.location?.origin ?? '';
        const nodes = (typeof given === 'string' ? given.split(',') : given).map(url => url.trim().replace(/\/+$/, '')).filter(Boolean);
        if (nodes.length === 0 || !nodes.every(url => /^https?:\/\/./.test(url))) {
            throw new TypeError('set nodes or BATON_NODES to URLs such as http://127.0.0.1:7400');
        }
        this.#transport = new Transport(nodes, options);
        this.#token = options.token ?? env?.BATON_TOKEN;
    }
    /** Returns a handle of a session, without a request. `T` is `typeof` a result of `defineSession`. */
    session(id) { return new Session(this.#transport, id, this.#token); }
    /** Returns a handle that uses a ticket from `open` instead of the API token. It throws a TypeError for an invalid ticket. */
    resume(ticket) {
        let id;
        try {
            id = JSON.parse(new TextDecoder().decode(Uint8Array.from(atob(ticket), c => c.charCodeAt(0)))).id;
        }
        catch (cause) {
            throw new TypeError('invalid ticket: pass the result of session.open()', { cause });
        }
        return new Session(this.#transport, id, ticket);
    }
}
/** A handle of one session. Its requests fail with a BatonError, or with the reason of their signal. */
export class Session {
    id;
    #transport;
    #path;
    #bearer;
    constructor(transport, id, bearer) {
        this.id = id;
        this.#transport = transport;
        this.#path = `/v1/sessions/${pathSegment(id)}`;
        this.#bearer = bearer;
    }
    /**
     * Creates the session, and returns its ticket. It fails with `session_exists` if the id is in use. A handle
     * without an API token uses the ticket from then on.
     */
    async open(options = {}) {
        const secret = options.secret ?? btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))));
        const { value } = await this.#send('PUT', '', { ttl_s: options.ttlSeconds, shared: options.shared, identity: options.identity, secret }, options, randomKey());
        if (!value.ticket)
            throw new BatonError('session_exists', `the session ${this.id} exists: resume it with its ticket, or choose another id`, { status: 200 });
        this.#bearer ??= value.ticket;
        return value.ticket;
    }
    /** Deletes the session, and succeeds if there is none. Its retries never delete a later session with the same id. */
    async close(options = {}) {
        try {
            await this.#send('DELETE', '', undefined, options, randomKey());
        }
        catch (error) {
            if (!hasCode(error, 'unknown_session', 'session_closed', 'session_expired'))
                throw error;
        }
    }
    /** Runs a handler. It takes effect once, however often the request is retried. */
    async call(method, ...[input, options = {}]) {
        return this.#write('POST', `/calls/${pathSegment(method)}`, input, options);
    }
    /** Runs a read-only handler, which sees all acknowledged calls. */
    async query(method, ...args) {
        return (await this.snapshot(method, ...args)).value;
    }
    /** Like `query`, and also returns the last push that the state includes. Continue with `pushes({ after: lastPush })`. */
    async snapshot(method, ...[input, options = {}]) {
        const { value, headers } = await this.#send('POST', `/queries/${pathSegment(method)}`, input, options);
        return { value, lastPush: headers.get('baton-last-push') };
    }
    /** Returns a token that only listens, and the URL for an EventSource. It lasts 900 seconds by default, and at most 3,600. */
    async listenToken(options = {}) {
        const { value, node } = await this.#send('POST', `/listen-tokens${options.open ? '?open' : ''}`, { ttl_s: options.ttlSeconds }, options);
        return { token: value.token, url: node + value.url, expiresInSeconds: value.expires_in_s };
    }
    /**
     * Yields the pushes after a position, each once and in order. `after` is an event's `id`, a snapshot's `lastPush`,
     * or 0 for the session's beginning. The default is the start of the iteration.
     * It reconnects at any node, without a time limit. It ends when the session is closed or the
     * signal aborts, and throws a BatonError if the session expires or the access ends.
     */
    async *pushes({ after, signal } = {}) {
        const position = { after };
        for (let failures = 0; !signal?.aborted; failures++) {
            const node = this.#transport.node;
            try {
                for await (const event of readPushes(node + this.#path, await this.#transport.authHeaders(this.#bearer), position, signal)) {
                    failures = 0;
                    if (signal?.aborted)
                        return;
                    yield event;
                }
            }
            catch (error) {
                if (signal?.aborted || hasCode(error, 'session_closed'))
                    return;
                if (!(error instanceof BatonError && error.retryable))
                    throw error;
            }
            this.#transport.avoid(node);
            await new Promise(resolve => setTimeout(resolve, this.#transport.retryDelayMs(failures)));
        }
    }
    /** Returns the value of a key of the built-in key-value methods, or undefined. They never reach an app's state. */
    async get(key, options = {}) {
        try {
            return (await this.#send('GET', `/keys/${pathSegment(key)}`, undefined, options)).value;
        }
        catch (error) {
            if (hasCode(error, 'key_not_found'))
                return undefined;
            throw error;
        }
    }
    async put(key, value, options = {}) {
        await this.#write('PUT', `/keys/${pathSegment(key)}`, value ?? null, options);
    }
    /** Deletes a key, and returns whether it existed. */
    async delete(key, options = {}) {
        return this.#write('DELETE', `/keys/${pathSegment(key)}`, undefined, options);
    }
    /** Adds an integer to a key, which starts at 0, and returns the sum. */
    async incr(key, by = 1, options = {}) {
        return this.#write('POST', `/keys/${pathSegment(key)}/incr`, { by }, options);
    }
    /** Sets a key if its value is `old`, and returns whether it did. If `old` is undefined, the key must not exist. */
    async cas(key, old, value, options = {}) {
        return this.#write('POST', `/keys/${pathSegment(key)}/cas`, { old, value: value ?? null }, options);
    }
    async #write(method, path, body, options) {
        const key = options.idempotencyKey ?? randomKey();
        try {
            return (await this.#send(method, options.open ? `${path}?open` : path, body, options, key)).value;
        }
        catch (error) {
            if (error instanceof BatonError)
                error.idempotencyKey = key;
            throw error;
        }
    }
    async #send(method, path, input, options, key) {
        const body = JSON.stringify(input, rejectNonFinite);
        const headers = await this.#transport.authHeaders(this.#bearer);
        if (key !== undefined)
            headers.set('idempotency-key', key);
        if (body !== undefined)
            headers.set('content-type', 'application/json');
        return this.#transport.send(this.#path + path, { method, headers, body }, options);
    }
}
/** Sends requests to the node that has last responded, and retries them at the others. */
class Transport {
    nodes;
    options;
    #preferred;
    constructor(nodes, options) {
        this.nodes = nodes;
        this.options = options;
        this.#preferred = Math.floor(Math.random() * nodes.length);
    }
    get node() { return this.nodes[this.#preferred]; }
    avoid(node) {
        if (node === this.node)
            this.#preferred = (this.#preferred + 1) % this.nodes.length;
    }
    /** Each node is tried at once. After that the delay grows from 20 to 500 ms, with jitter. */
    retryDelayMs(failures) {
        const beyond = failures + 1 - this.nodes.length;
        return beyond < 0 ? 0 : Math.min(20 * 1.5 ** beyond, 500) * (0.5 + Math.random() / 2);
    }
    async authHeaders(bearer) {
        const { credentials } = this.options;
        const headers = new Headers();
        if (bearer)
            headers.set('authorization', `Bearer ${bearer}`);
        if (credentials)
            headers.set('baton-credentials', typeof credentials === 'function' ? await credentials() : credentials);
        return headers;
    }
    // An attempt that times out stays open beside the next attempt. To abort it would cancel a handler that is
    // merely slow, and the idempotency key lets only one attempt take effect.
    send(path, request, options) {
        const { signal, timeoutMs = this.options.timeoutMs ?? 15_000 } = options;
        signal?.throwIfAborted();
        return new Promise((resolve, reject) => {
            const deadline = performance.now() + timeoutMs;
            const attempts = new AbortController();
            let attemptTimeoutMs = this.options.attemptTimeoutMs ?? 1000;
            let started = 0, pending = 0, failures = 0, ended = false;
            let lastError;
            let nextAttempt;
            const end = (settle, value) => {
                ended = true;
                clearTimeout(nextAttempt);
                clearTimeout(deadlineTimer);
                signal?.removeEventListener('abort', onAbort);
                if (pending > 0)
                    attempts.abort();
                settle(value);
            };
            const onAbort = () => end(reject, signal?.reason);
            const deadlineTimer = setTimeout(() => end(reject, lastError?.status ? lastError : new BatonError('deadline_exceeded', `no response within ${timeoutMs} ms${lastError ? `; ${lastError.message}` : ''}`, { retryable: true, cause: lastError })), Math.min(timeoutMs, 2 ** 31 - 1));
            const attempt = () => {
                const node = this.node, number = ++started;
                pending++;
                nextAttempt = setTimeout(() => {
                    attemptTimeoutMs *= 2;
                    this.avoid(node);
                    attempt();
                }, attemptTimeoutMs);
                // The node's deadline is a little earlier, so that its reason, such as no_app, arrives in time.
                const leftMs = deadline - performance.now();
                request.headers.set('baton-timeout-ms', String(Math.ceil(Math.min(Math.max(leftMs - Math.min(leftMs / 10, 250), 1), 60_000))));
                fetchAnswer(node, path, { ...request, signal: attempts.signal }).then(answer => {
                    pending--;
                    if (ended)
                        return;
                    this.#preferred = this.nodes.indexOf(node);
                    end(resolve, answer);
                }, (error) => {
                    pending--;
                    if (ended)
                        return;
                    if (!error.retryable)
                        return end(reject, error);
                    if (!lastError?.status || (error.status && error.code !== 'deadline_exceeded'))
                        lastError = error;
                    if (number < started)
                        return; // A later attempt has replaced this attempt.
                    this.avoid(node);
                    clearTimeout(nextAttempt);
                    nextAttempt = setTimeout(attempt, this.retryDelayMs(failures++));
                });
            };
            signal?.addEventListener('abort', onAbort);
            attempt();
        });
    }
}
async function fetchAnswer(node, path, request) {
    try {
        const response = await fetch(node + path, { ...request, redirect: 'manual' }); // a redirect could lead from https to http
        if (!response.ok)
            throw await readError(response);
        const text = await response.text();
        return { value: text ? parseJSON(text) : null, headers: response.headers, node };
    }
    catch (error) {
        throw toBatonError(error, node);
    }
}
async function readError(response) {
    const { status } = response;
    const text = await response.text();
    try {
        const { code, message, app_code, retryable } = JSON.parse(text);
        if (typeof code === 'string')
            return new BatonError(code, message, { status, appCode: app_code, retryable: retryable === true });
    }
    catch { /* The response is from a proxy. */ }
    const retryable = status === 429 || status >= 502;
    return new BatonError(retryable ? 'unavailable' : 'bad_response', `HTTP status ${status} from ${response.url}, which is not Baton's response`, { status, retryable });
}
function parseJSON(text) {
    try {
        return JSON.parse(text);
    }
    catch (cause) {
        throw new BatonError('bad_response', 'the response is not JSON: check the URLs of the nodes', { cause });
    }
}
// Every error that is not a BatonError comes from the network.
function toBatonError(error, url) {
    if (error instanceof BatonError)
        return error;
    const { message } = (error?.cause ?? error ?? {});
    return new BatonError('unavailable', `cannot reach ${url}: ${message}`, { retryable: true, cause: error });
}
// A node responds within three seconds, and then sends a heartbeat every ten seconds. A stream that is silent for longer is dead.
const streamOpenTimeoutMs = 5000;
const streamSilenceMs = 25_000;
// Reads one stream of server-sent events (WHATWG HTML, section 9.2), and advances `position`.
async function* readPushes(sessionURL, headers, position, signal) {
    const stream = new AbortController();
    const abort = () => stream.abort();
    const within = (ms, promise) => {
        const timer = setTimeout(abort, ms);
        return promise.finally(() => clearTimeout(timer));
    };
    signal?.throwIfAborted();
    signal?.addEventListener('abort', abort);
    try {
        const query = position.after === undefined ? '' : `?after=${encodeURIComponent(position.after)}`;
        const response = await within(streamOpenTimeoutMs, fetch(`${sessionURL}/pushes${query}`, { headers, signal: stream.signal, cache: 'no-store', redirect: 'manual' }));
        if (!response.ok)
            throw await within(streamOpenTimeoutMs, readError(response));
        if (!response.body || !response.headers.get('content-type')?.startsWith('text/event-stream')) {
            throw new BatonError('bad_response', 'the response is not an event stream: check the URLs of the nodes');
        }
        const reader = response.body.getReader(), decoder = new TextDecoder();
        for (let rest = '';;) {
            const chunk = await within(streamSilenceMs, reader.read());
            if (chunk.done)
                return;
            const blocks = (rest + decoder.decode(chunk.value, { stream: true })).split(/\r?\n\r?\n/);
            rest = blocks.pop();
            for (const block of blocks) {
                const { id, event, data } = parseEvent(block);
                if (event === 'end') {
                    const { code, message, retryable } = parseJSON(data);
                    throw new BatonError(code, message, { retryable: retryable === true });
                }
                if (id === undefined)
                    continue;
                position.after = id;
                if (event === 'gap')
                    yield { type: 'gap', id, missed: parseJSON(data).missed };
                else if (data && !event)
                    yield { ...parseJSON(data), type: 'push', id };
            }
        }
    }
    catch (error) {
        throw toBatonError(error, sessionURL);
    }
    finally {
        signal?.removeEventListener('abort', abort);
        abort();
    }
}
function parseEvent(block) {
    const fields = { data: '' };
    for (const line of block.split(/\r?\n/)) {
        if (line.startsWith('id:'))
            fields.id = line.slice(3).trim();
        else if (line.startsWith('event:'))
            fields.event = line.slice(6).trim();
        else if (line.startsWith('data:'))
            fields.data += line.slice(5) + '\n';
    }
    return fields;
}
// fetch resolves the segments "." and "..", also if they are escaped, and would request another resource.
function pathSegment(text) {
    if (typeof text !== 'string' || /^\.{0,2}$/.test(text))
        throw new TypeError(`invalid id, method or key ${JSON.stringify(text)}`);
    return encodeURIComponent(text);
}
function randomKey() {
    return Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, '0')).join('');
}
function rejectNonFinite(_key, value) {
    if (typeof value === 'number' && !Number.isFinite(value))
        throw new TypeError(`the input contains ${value}, which is not JSON`);
    return value;
}
function hasCode(error, ...codes) {
    return error instanceof BatonError && codes.includes(error.code);
}
