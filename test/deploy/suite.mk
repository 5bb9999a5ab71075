.PHONY: test-prometheus
test-prometheus: ## a Prometheus scrapes three nodes, and evaluates the alerts and the Grafana dashboard; installs what it needs
	test/deploy/setup.sh
	PATH=$$PWD/test/deploy/.prometheus/bin:$$PATH BATON_PROMETHEUS=1 $(GOTEST) -count=1 -v ./test/deploy
