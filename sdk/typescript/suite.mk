CHECK += test-sdk

.PHONY: test-sdk
test-sdk: build ## the TypeScript SDK and its examples, also from its package against three nodes; installs what it needs
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 20 ? 1 : 0)' 2>/dev/null; \
	then sdk/typescript/test/run.sh; \
	else echo 'SKIPPED: the tests of the TypeScript SDK, which need Node.js 20 or later'; fi

.PHONY: test-sdk-slow
test-sdk-slow: build sdk ## the scenarios of the test kits on real nodes, workflows through kills, and long random histories of games
	cd sdk/typescript && BATON_BIN="$(CURDIR)/bin/baton" BATON_SLOW=1 node --test --test-concurrency=1 --test-reporter=spec \
	  test/e2e-scenarios.js test/e2e-workflows.js test/e2e-memory.js

.PHONY: test-sdk-streams
test-sdk-streams: build sdk ## streams between pages and TypeScript handlers on real nodes, through moves, deploys, kills and a handoff between cells
	cd sdk/typescript && node --test-reporter=spec test/e2e-streams.js

.PHONY: test-page-histories
test-page-histories: build sdk ## many random histories of a page on real nodes, with new seeds and restarts; then each must fail without one of the client's fixes
	cd sdk/typescript && BATON_LONG=10 node --test-reporter=spec test/page-histories.js

.PHONY: test-ai-differential
test-ai-differential: build sdk ## many random conversations with and without Baton, with new seeds; then one must fail without each of the chat's fixes
	cd sdk/typescript && BATON_LONG=5 node --test-reporter=spec test/ai-differential.js

.PHONY: test-yjs-scripts
test-yjs-scripts: build sdk ## many random scripts on plain Yjs and on Baton with crashes, with new seeds; then they must fail without each of the adapter's fixes
	cd sdk/typescript && BATON_BIN="$(CURDIR)/bin/baton" BATON_LONG=100 node --test-reporter=spec test/yjs-scripts.test.js
