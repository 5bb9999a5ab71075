CAPACITY ?=

.PHONY: test-capacity
test-capacity: ## three nodes of 512 MiB hold 2 million sessions and ten of 100 MB, through kills, a new node and a restore; Linux, one or two hours and up to 50 GB
	$(GO) run ./test/capacity $(CAPACITY)

.PHONY: test-replies
test-replies: ## three nodes of 512 MiB serve 500 calls a second with idempotency keys and replies of 2 KiB; Linux, 15 minutes
	$(GO) run ./test/capacity -replies 15m

.PHONY: test-million-logins
test-million-logins: ## three nodes of 512 MiB hold a million logins of 1 KiB, through a failover, a restart and a drain; Linux
	$(GO) run ./test/capacity -logins 1000000

.PHONY: test-flood
test-flood: ## three nodes of 512 MiB remove expired sessions as fast as 512 callers open new ones; Linux, five minutes
	$(GO) run ./test/capacity -flood 5m

.PHONY: test-large-reads
test-large-reads: ## three nodes of 512 MiB survive 1,000 parallel reads of 700 KiB at each port and node, and serve others; Linux, three minutes
	$(GO) run ./test/capacity -readers 1000
