package main

import (
	"strings"
	"testing"
)

func TestSumMetrics(t *testing.T) {
	n, err := sumMetrics(strings.NewReader("# HELP a\na_count 3\nb_count 2e+01\nab_count 7\n"), "a_count", "b_count")
	if n != 23 || err != nil {
		t.Errorf("the sum is %d: %v", n, err)
	}
}
