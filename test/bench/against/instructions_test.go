package main

import "testing"

func TestParseCounts(t *testing.T) {
	if n, err := parseCount(instructionsPattern, "events: Ir\nfn=main\n3 17\nsummary: 1234567\n"); n != 1234567 || err != nil {
		t.Errorf("%v instructions: %v", n, err)
	}
	if _, err := parseCount(operationsPattern, "--- SKIP: TestReplayTape\n"); err == nil {
		t.Error("a skipped replay has operations")
	}
}
