#!/bin/sh
# @fastify/session 11.2.2, with connect-redis 11.0.0 and fastify 5.12.10.
# Guess: a store that works with 11.1.3 also works with 11.2.2, which the range ^11.1.3 selects.
# Seen: 11.2.2 needs a further method of each store, which connect-redis lacks, so the application does not start:
#   11.1.3 starts
#   11.2.2 the store must implement compareAndSet
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
echo '{}' >package.json
npm install --silent --no-audit --no-fund --ignore-scripts fastify@5.12.10 @fastify/cookie@11.1.6 connect-redis@11.0.0 \
  express-session@1.19.0 redis@6.4.0 v11.1.3@npm:@fastify/session@11.1.3 v11.2.2@npm:@fastify/session@11.2.2
cat >start.mjs <<'END'
import { RedisStore } from 'connect-redis'
import fastify from 'fastify'
import { createClient } from 'redis'
for (const version of ['11.1.3', '11.2.2']) {
  const options = { secret: 's'.repeat(32), store: new RedisStore({ client: createClient() }) }
  const app = fastify().register(import('@fastify/cookie')).register(import(`v${version}`), options)
  console.log(version, await app.ready().then(() => 'starts', error => error.message))
}
END
seen=$(node start.mjs)
echo "$seen"
[ "$seen" = '11.1.3 starts
11.2.2 the store must implement compareAndSet' ]
