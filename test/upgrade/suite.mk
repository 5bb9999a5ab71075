.PHONY: test-upgrade
test-upgrade: ## a cluster under load to the next feature level, back, forward and finalized; release 0.5 is refused, and the work in its backup goes on
	BATON_UPGRADE=1 $(GO) test -count=1 -v -timeout 20m ./test/upgrade
