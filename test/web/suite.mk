CHECK += check-web

.PHONY: chromium
chromium:
	test/web/setup.sh chromium

.PHONY: check-web
check-web: build ## half a minute of test-web, with the browsers that are installed
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 26 ? 1 : 0)' 2>/dev/null; \
	then node test/web/run.mjs short; \
	else echo 'SKIPPED: the tests of the JavaScript client, which need Node.js 26 or later'; fi

.PHONY: test-web
test-web: build ## Chromium, Firefox and Node.js against three nodes, through moves, drains and kills; the dashboard; installs what it needs
	test/web/setup.sh
	node test/web/run.mjs
	node test/web/dashboard.mjs

.PHONY: test-dashboard
test-dashboard: build chromium ## the dashboard in Chromium while nodes are killed and paused, on a phone, and behind HAProxy with TLS; installs what it needs
	test/web/setup-proxies.sh haproxy
	node test/web/dashboard-incidents.mjs

.PHONY: test-web-streams
test-web-streams: build sdk chromium ## a page's stream in Chromium, through a deploy, a drain, kills and a reload, and over a slow network; installs what it needs
	node test/web/streams.mjs

.PHONY: test-game
test-game: build sdk chromium ## four players of examples/game in Chromium, through a deploy, a drain and kills; installs what it needs
	cd examples/game && npm install --no-fund --no-audit --loglevel=error
	node test/web/game.mjs

.PHONY: test-chat
test-chat: build chat-page chromium ## 200 turns of examples/chat in two tabs of Chromium, through reloads, a deploy and kills; large files and the queue; installs what it needs
	cd examples/chat && node ../../test/web/chat.mjs
	node test/web/chat-files.mjs

.PHONY: test-yjs
test-yjs: build sdk chromium ## CodeMirror and Tiptap in Chromium edit Yjs documents through a deploy and kills; their limits, log bytes and a restore; installs what it needs
	cd test/web/yjs && rm -rf node_modules/baton-sdk && npm install --install-links --no-fund --no-audit --loglevel=error # a copy, so there is one Yjs
	node test/web/yjs/editors.mjs
	node test/web/yjs/limits.mjs

.PHONY: test-react
test-react: build sdk chromium ## the code of the React guide in Chromium, through mounts, a closed room, a viewer and a logout; installs what it needs
	cd test/web/react && npm install --no-fund --no-audit --loglevel=error
	node test/web/react/guide.mjs

.PHONY: test-proxies
test-proxies: build sdk chromium ## pages get 10,000 pushes behind nginx, HAProxy, Caddy and Traefik, while nodes and proxies restart and die; installs what it needs
	test/web/setup-proxies.sh
	node test/web/proxies.mjs
