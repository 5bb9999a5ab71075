// Command deploy rolls a new version through three local nodes under load, with three planted
// faults: a slow method, a hot session, and a call that a stop cuts off. Their names are random, and
// are written only to the file that --answers names. With --keep the cluster and its load run until
// Ctrl-C, so that a person can look for the faults:
//
//	go run ./test/deploy --answers /tmp/answers.json --keep
//
// It starts nodes by running itself with the argument "start".
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

func main() {
	runNodeIfRequested()
	answers := flag.String("answers", "", "file to which the planted faults are written (required)")
	keep := flag.Bool("keep", false, "keep the cluster and its load running until Ctrl-C")
	flag.Parse()
	if *answers == "" || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*answers, *keep); err != nil {
		fmt.Fprintln(os.Stderr, "deploy:", err)
		os.Exit(1)
	}
}

func run(answers string, keep bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s, err := startScenario(ctx, "lan")
	if err != nil {
		return err
	}
	defer s.close()
	text, _ := json.MarshalIndent(s.faults, "", "  ") // strings cannot fail
	if err := os.WriteFile(answers, append(text, '\n'), 0o600); err != nil {
		return err
	}
	if err := s.rollDeploy(ctx); err != nil {
		return err
	}
	fmt.Printf("# The deploy is done. Metrics are at http://%s/metrics\n", strings.Join(s.httpAddrs, "/metrics, http://"))
	fmt.Printf("export BATON_ADDR=%s BATON_PKI=%s\n", strings.Join(s.cluster.MgmtAddrs(), ","), s.cluster.PKI)
	if keep {
		<-ctx.Done()
	}
	return s.stopLoad()
}
