.PHONY: matrix
matrix: ## the failure matrix of a move: who fails, how, at which step; prints its table
	@$(GO) test -count=1 -v ./test/matrix 2>&1 | \
	  awk '/^FAIL/ { bad = 1 } !/^=== / && !/--- PASS/ { print; fflush() } END { exit bad }'
