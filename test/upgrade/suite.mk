SOAK += test-upgrade
test-upgrade.needs = git

# In a mount namespace of its own, the test can give its nodes small volumes.
UPGRADE_MOUNTS = $(shell unshare -rm true 2>/dev/null && echo "-exec 'unshare -rm env BATON_MOUNTS=1'")

.PHONY: test-upgrade
test-upgrade: ## a live cluster from the commit in RELEASE to this build, back, forward, finalized, and to two cells; also with a low disk and an exhausted budget
	BATON_UPGRADE=1 $(GO) test -count=1 -v -timeout 20m $(UPGRADE_MOUNTS) ./test/upgrade
