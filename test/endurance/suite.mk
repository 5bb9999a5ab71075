.PHONY: test-endurance
test-endurance: sdk ## 90 minutes of mixed load with a fault every minute: nothing is lost, and no node grows; needs Linux and Node.js
	$(GO) run ./test/endurance
