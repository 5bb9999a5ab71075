# The benchmarks. The Makefile includes this file, so paths begin at the root of the repository.

BENCH    ?= --op put --clients 64 --duration 10s
PEER     ?=
SESSIONS ?= 1000000

.PHONY: bench
bench: build ## a simple bench on three nodes of its own
	bin/baton bench --self $(BENCH)

.PHONY: bench-smoke
bench-smoke: ## every stage of a write runs a few times and counts right; no figure is judged
	$(GO) test -run '^$$' -bench Stage -benchtime 20x ./rpcnet ./worker ./cluster/... ./fsm
	BATON_SCALE=2000 $(GO) test -run '^$$' -bench Scale -benchtime 256x ./fsm

.PHONY: bench-wide
bench-wide: build sdk python-tools ## the processor time of forty operations at several sizes, with flags in PEER="-ops Redis"; three minutes
	@$(GO) run ./test/bench/wide -q $(PEER)

.PHONY: bench-scale
bench-scale: ## SESSIONS=1000000 and a tenth of them in one state: heap a session, cost of a write, stalls, restore
	BATON_SCALE=$(SESSIONS) $(GO) test -run '^$$' -bench Scale -benchtime 300000x -timeout 1h ./fsm

.PHONY: bench-site
bench-site: ## what a login's life costs one replica at a site with 300,000 logins of 1 KiB, and of 4 KiB; flags in PEER="-logins 1000000"
	@$(GO) run ./test/bench/site -bytes 1024 $(PEER)
	@$(GO) run ./test/bench/site -bytes 4096 $(PEER)

.PHONY: bench-web
bench-web: build ## Baton beside Socket.IO and centrifuge: a client while servers restart, 10,000 WebSockets, and 10,000 listeners; installs what it needs
	cd test/bench/web && $(GO) build -o ../../../bin/bench-web .
	cd test/bench/web && npm install --no-fund --no-audit --loglevel=error && node restart.mjs && node clients.mjs && node listeners.mjs

.PHONY: bench-floods
bench-floods: build sdk ## the memory of a node with 512 MiB under a flood at each port, and 5,000 pages that return at once
	$(GO) run ./test/bench/abuse --flood each --duration 15s
	node test/bench/abuse/return.mjs
	node test/bench/abuse/return.mjs --proxy

.PHONY: bench-turns
bench-turns: build sdk ## a user's calls in quiet times, and beside a user with a slow query in each of 100 sessions
	node test/bench/abuse/turns.mjs

.PHONY: bench-rooms
bench-rooms: build sdk ## processor time of signals beside Socket.IO's, and of a game with ticks beside one with alarms; installs what it needs
	cd test/bench/web && npm install --no-fund --no-audit --loglevel=error && node rooms.mjs

.PHONY: bench-streams
bench-streams: ## an echoed message and a task's token beside a call, and the pauses of both after kill -9; flags in PEER="-ops echo"
	@$(GO) run ./test/bench/streams $(PEER)

.PHONY: bench-overload
bench-overload: sdk ## the calls that are served in time at three times the capacity; flags in PEER="-ops http-app -factor 0.7"
	@$(GO) run ./test/bench/overload $(PEER)

.PHONY: bench-peers
bench-peers: build ## HTTP calls of a TypeScript handler beside Restate's and Rivet's, and workflows beside Restate's, with flags in PEER="-peers rivet -parts speed -turns 1"; installs what it needs
	test/bench/peers/setup.sh
	cd test/bench/peers && PATH="$(CURDIR)/test/backup/.tools/bin:$$PATH" $(GO) run . $(PEER)

COMMIT ?= HEAD
NEW    ?=

.PHONY: bench-against
bench-against: ## the working tree, or NEW=…, beside COMMIT=HEAD (commits or programs): idle nodes, writes, HTTP calls, a move, a drain, a failover, Apply's instructions; flags in PEER="-turns 3"
	@$(MAKE) -s sdk >&2
	@$(GO) run ./test/bench/against -old '$(COMMIT)' -new '$(NEW)' $(PEER)

# Not among MODULES, because its peer is large to compile.
.PHONY: bench-etcd
bench-etcd: build ## figures beside etcd's (-ops echo: grpc-go's) in one run, with flags in PEER="-clients 512 -conns 16"
	cd test/bench/etcd && $(GO) run . -baton ../../../bin/baton $(PEER)

.PHONY: bench-pages
bench-pages: build sdk ## pages of sites with scs, Express and Django, on Baton and on Redis, with flags in PEER="-libraries scs -idle"; installs what it needs
	test/bench/pages/setup.sh
	cd test/bench/pages && $(GO) run . $(PEER)

.PHONY: bench-failovers
bench-failovers: build sdk ## what a site's users see in six faults, on Baton and on Redis with Sentinel, with flags in PEER="--faults partition --runs 1"; forty minutes; needs root, and installs what it needs
	test/redis/setup.sh javascript
	cd test/bench/failovers && npm install --no-fund --no-audit --no-package-lock --loglevel=error
	PATH=$(CURDIR)/test/redis/.redis/bin:$$PATH node test/bench/failovers/main.mjs $(PEER)
