SOAK += test-backup

.PHONY: test-backup
test-backup: build ## scheduled backups to SeaweedFS, restores of the cluster and of one session from there, and Prometheus's alert when the store is down; installs what it needs
	test/backup/setup.sh
	PATH=$(CURDIR)/test/backup/.tools/bin:$$PATH BATON_BACKUP=1 $(GO) test -count=1 -v -timeout 10m ./test/backup
