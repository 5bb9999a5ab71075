CHECK += test-sdk

.PHONY: test-sdk
test-sdk: build ## the TypeScript SDK, also from its package against three nodes; installs what it needs
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 26 ? 1 : 0)' 2>/dev/null; \
	then sdk/typescript/test/run.sh; \
	else echo 'SKIPPED: the tests of the TypeScript SDK, which need Node.js 26 or later'; fi

.PHONY: test-sdk-slow
test-sdk-slow: export BATON_BIN = $(CURDIR)/bin/baton
test-sdk-slow: build chat-page ## the examples, the scenarios of the test kits on real nodes, workflows through kills, and random histories of games and pages
	cd examples/chat && npm test
	cd examples/game && npm install --prefer-offline --no-fund --no-audit --loglevel=error && npm test
	cd sdk/typescript && BATON_SLOW=1 node --test --test-concurrency=1 --test-reporter=spec \
	  test/e2e-scenarios.js test/e2e-workflows.js test/e2e-memory.js test/page-histories.js

.PHONY: test-sdk-streams
test-sdk-streams: build sdk ## streams between pages and TypeScript handlers on real nodes, through moves, deploys, kills and a handoff between cells
	cd sdk/typescript && node --test-reporter=spec test/e2e-streams.js

.PHONY: mutants-sdk
mutants-sdk: export BATON_BIN = $(CURDIR)/bin/baton
mutants-sdk: build sdk python-tools ## the random tests of pages, the AI SDK, Yjs and LangGraph must fail without each main fix
	cd sdk/typescript && BATON_MUTANTS=1 node --test-reporter=spec --test-name-pattern='a history fails if' test/page-histories.js
	cd sdk/typescript && BATON_FAULT=. node --test-force-exit --test-reporter=spec test/ai-differential.js
	cd sdk/typescript && BATON_MUTANTS=1 node --test-reporter=spec --test-name-pattern='a script fails if' test/yjs-scripts.test.js
	PYTHONPATH=sdk/python/src bin/python-env/bin/python sdk/python/tests/graphs/faults.py
