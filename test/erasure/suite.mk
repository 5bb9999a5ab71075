.PHONY: test-erasure
test-erasure: ## each route stores and deletes a marker, which then leaves all files of real nodes: after baton erase, and after the deadline
	BATON_ERASURE=1 $(GOTEST) -count=1 -v ./test/erasure
