# shellcheck shell=bash disable=SC2154 # scripts/bench has the variables
# scripts/bench rates: how well rate limits hold, what they spare a database, and what they cost those without one.

rates() {
  (($# == 0)) || bad "rates wants no arguments"
  cd "$repository"
  CGO_ENABLED=0 go test -vet=off -count 1 -timeout 1h -v -run 'WithinOneLimit|BesideALimitedFlood' ./test/drives -table | sed -nE 's/^ +limits_test.go:[0-9]+: //p; /FAIL/p'
  CGO_ENABLED=0 go test -vet=off -run '^$' -bench . ./internal/protocol/allowance | grep ^Benchmark
}
