BENCHMARKS += explore-deep

.PHONY: explore
explore: ## every order of events in small clusters, to the end of each scope: the cores that ship, and what workers do
	@BATON_EXPLORE=1 $(GO) test -count=1 -v -timeout 1h ./test/explore/... ./cluster/lease 2>&1 | \
	  awk '/^FAIL/ { bad = 1 } !/^=== / && !/--- PASS/ { print; fflush() } END { exit bad }'

# As large as the memory and the patience that there are.
LIMIT ?= 30000000
MEM   ?= 8GiB

.PHONY: explore-deep
explore-deep: ## the same with more of everything, for LIMIT=30000000 states a scope in about MEM=8GiB
	GOMEMLIMIT=$(MEM) BATON_EXPLORE=deep BATON_EXPLORE_LIMIT=$(LIMIT) $(GO) test -count=1 -v -timeout 0 -run 'TestExplore$$' ./test/explore
