# In a mount namespace of its own, the test can give its nodes small volumes.
UPGRADE_MOUNTS = $(shell unshare -rm true 2>/dev/null && echo "-exec 'unshare -rm env BATON_MOUNTS=1'")

.PHONY: test-upgrade
test-upgrade: sdk ## a live cluster from release 0.3.0 to this build, back, forward, finalized, and to two cells, with its apps and pages, its tasks, its backups, low disks and an exhausted budget; installs what it needs
	sdk/python/tests/setup.sh tools
	BATON_UPGRADE=1 $(GO) test -count=1 -v -timeout 20m $(UPGRADE_MOUNTS) ./test/upgrade
