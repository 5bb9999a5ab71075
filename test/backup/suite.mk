.PHONY: test-backup
test-backup: build sdk ## continuous backups to SeaweedFS and MinIO, over a link that breaks and stalls: the loss of all disks under load, restores to a moment with open pages, and Prometheus's alert; installs what it needs
	test/backup/setup.sh
	for store in seaweedfs minio; do \
	  PATH=$(CURDIR)/test/backup/.tools/bin:$$PATH BATON_BACKUP=$$store $(GO) test -count=1 -v -timeout 20m ./test/backup || exit; \
	done
	cd test/web && npm install --no-fund --no-audit --loglevel=error
	cd test/web/yjs && rm -rf node_modules/baton-sdk && npm install --install-links --no-fund --no-audit --loglevel=error
	node test/web/yjs/undo.mjs

.PHONY: test-export
test-export: ## an export of 100,000 sessions equals what their clients have written, and survives an import; memory is bounded
	TEST_EXPORT=1 $(GO) test -count=1 -v -timeout 40m -run 'TestExportOfManySessions|TestImportSurvivesAKill' ./cli
