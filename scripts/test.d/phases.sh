# shellcheck shell=bash
# How scripts/test runs its steps. A phase is a command with a name. A failed phase fails the run and does not stop it.

begin_phases() {
  records=$TMPDIR/go-records # a name with go- is no leftover
  mkdir "$records"
  touch "$records/phases" "$records/none.json"
  go build -o "$records/report" ./test/report
}

# phase NAME COMMAND... runs the command until its first error. Call it outside of conditions: they turn set -e off.
phase() {
  local name=$1 verdict=ok code took TIMEFORMAT='%0R %0U %0S' wall user system
  shift
  printf '== %s (after %d s)\n' "$name" "$SECONDS"
  took=$(mktemp "$records/time-XXXXXX")
  set +e
  (time until_error "$@") 3>&2 2>"$took"
  code=$?
  set -e
  ((code == 0)) || verdict=FAILED
  read -r wall user system < <(tail -n 1 "$took")
  printf '%-6s %5d s, %5d s of processor  %s\n' "$verdict" "$wall" $((user + system)) "$name" | tee -a "$records/phases"
}

until_error() { (set -e && "$@") 2>&3 3>&-; }

# idle COMMAND... is for work that needs no processor at any given moment. It takes what the other tests leave.
idle() (
  chrt --idle --pid 0 "$BASHPID" || true
  ionice -c 2 -p "$BASHPID" || true # else its writes are idle too, and a sync of another test can wait for them
  "$@"
)

end_phases() {
  wait
  echo "== the slowest tests"
  "$records/report" times "$records"/*.json
  echo "== the phases, some of which ran side by side, took $SECONDS s"
  cat "$records/phases"
  if grep -q ^FAILED "$records/phases"; then exit 1; fi
}

all_have_run() { "$records/report" check "$records"/*.json; }

# roomy COMMAND... trades memory for processor time: the command collects its garbage less often.
roomy() { GOGC=400 GOMEMLIMIT=2GiB "$@"; }

test_flags=(-count=1 -timeout=25m)

# tests MODULE ARGUMENT... is go test, and keeps the results.
tests() {
  go -C "$1" test -json -vet=off "${test_flags[@]}" "${@:2}" | tee "$(mktemp "$records/XXXXXX.json")" | "$records/report" show
}

race() { CGO_ENABLED=1 roomy tests "$1" -race -tags pebblegozstd "${@:2}"; }
