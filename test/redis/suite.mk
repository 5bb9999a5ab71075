.PHONY: test-redis
test-redis: build ## the guide's frameworks, imports, ioredis and go-redis against three nodes that are killed and restarted, and the same random commands to a Redis; installs what it needs
	test/redis/setup.sh
	cd test/redis && PATH=$$PWD/.redis/bin:$$PATH $(GO) test -count=1 -v -timeout 15m .
