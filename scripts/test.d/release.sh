# shellcheck shell=bash
# What scripts/test runs before a release. Each part is a function, and must fit in 90 minutes on two cores.

long_parts=(long-{packages,clusters,race,sim,bad-days,caches,no-heuristics,mounts-1,mounts-2,faults,hour})
release_parts=("${long_parts[@]}" fuzz upgrade-test backup-test s3-test browser-test package-test kubernetes-test guest guest-debian)

names=TestNamesCountAtOnceOnAllMounts random=TestRandomProgramAgreesWithExt4
faults='TestPartitions|TestKillsOfEveryDaemonInTurn|TestDamagedFilesAreRepaired|TestPowerCuts|TestUsersReadWhatTheModelAllows'

first_half='^Test[A-L]' # of the tests of a package

on_mounts() { tests . -parallel 4 ./test/e2e "$@"; }

part_long_packages() {
  lint s3
  phase "invariants" roomy tests . -tags invariants -p 1 -parallel 4 ./meta/... ./chunk/... ./client/... ./fuse/... ./test/cluster
  phase "crashes of the chunk store" tests . -run CrashLosesNothing ./chunk -crash.seeds 200
  phase "twelve disks" tests . -run RatesOfTwelveDisks ./chunk/server -full
  phase "PostgreSQL through 24 takeovers" tests . -run Postgres ./internal/mount/mounthost -rounds 4
  phase "a million keys at the gateway" tests s3 "${own_network[@]}" -run 'PageAmongManyKeys|PageBesideManyVersions' ./gateway -keys 1000000
  phase "rounds among 20,000 files" tests mirror -run 'CallsAndBytes|LongLink' ./daemon -files 20000
  phase "deltas in a folder of a million" tests . -run CostOfADelta ./meta -delta.files 1000000
  phase "race: S3 gateway" race s3 "${own_network[@]}" ./...
  phase "race: driver for Kubernetes" race csi ./...
  phase "race: backups, mirrors and imports" race mirror "${own_network[@]}" ./...
  phase "random operations" tests . -count=10 -run FileAgreesWithAByteSlice ./client -rapid.checks 50 # its servers free nothing
}

part_long_clusters() {
  phase "random histories" tests . -run RandomHistoriesInVirtualTime ./test/cluster -history.seed 0 -history.seeds 1000 &
  phase "appends and names" tests . -run 'AppendsInVirtualTime|NamesCountAtOnce' ./test/cluster -history.seed 0 -append.seeds 20 -names.rounds 2000
  phase "objects" tests . -run '(Objects|Versions)AreLinearizable|PageOfALargeFolder' ./test/cluster -objects.seeds 100 -objects.keys 1000000
  phase "short sessions" tests . -run HourOfShortSessions ./test/cluster -short.sessions 10000
}

# With the race detector a process in virtual time uses one core (internal/base/virtualtime), so two share the tests.
part_long_race() {
  local flags=(./test/cluster -virtual.only -history.seeds 1 -append.seeds 1)
  phase "race: clusters, first half" race . -run "$first_half" "${flags[@]}" &
  phase "race: clusters, second half" race . -skip "$first_half" "${flags[@]}"
}

part_long_sim() {
  phase "200 seeds" tests . -run '^TestSimulation$' ./test/sim -sim.seed 1000 -sim.seeds 200 &
  phase "two clusters" tests mirror -run 'FailOverAndBack|FaultsAndFailovers' ./daemon -seeds 100
  phase "classes and aging" tests . -run '^TestSimulation$' ./test/sim -sim.seed 3000 -sim.seeds 60 -sim.classes
  phase "switches of security" tests . -run '^TestSimulation$' ./test/sim -sim.seed 2000 -sim.seeds 20 -sim.switch
  GOMEMLIMIT=12GiB phase "200 servers" tests . -run ZoneIsLost ./test/sim -sim.seed 2 -sim.servers 200 -sim.clients 1000
}

part_long_bad_days() {
  local first
  for first in 1 151; do
    phase "150 bad days from seed $first" tests . -run '^TestBadDays$' ./test/sim -sim.seed $first -sim.seeds 150 &
  done
}

part_long_caches() {
  phase "smallest caches" on_mounts -small
  phase "disk cache" on_mounts -run "$table_of_calls" -cached
  phase "replays for inotify" on_mounts -run "$table_of_calls|AppendedLinesAreWhole|UsersReadWhatTheModelAllows" -notify
}

# Other tests of clusters also count requests or round trips, which is what heuristics save.
coherence='InVirtualTime|Linearizable|OtherClientsSee|AnotherClientIsFreed|ClosedClient|WhileItIsOpened|WhatTheMastersDo|LoseNoName|SweepKeeps'
coherence+='|PagesGoWith|StoresOfTwo|StoreInAPage|OlderLookup|ListingShows|UnknownOutcome|WhatWasSynced|SnapshotIsCached'

part_long_no_heuristics() {
  local -x GOFLAGS="${GOFLAGS:-} -ldflags=-X=dfs/internal/base/heuristic.off=all"
  mapfile -t packages < <(go list ./client/... | grep -v /predict$) # its tests are about the advice
  phase "no heuristics: client" tests . "${packages[@]}"
  phase "no heuristics: coherence" tests . -run "$coherence" ./test/cluster
  phase "no heuristics: simulation" tests . -run '^TestSimulation$' ./test/sim
  phase "no heuristics: table of calls" on_mounts -run "$table_of_calls"
}

in_other_parts="$names|$random|$faults"

# All tests with their large sizes take longer than one part may.
part_long_mounts_1() { phase "large sizes, first half" on_mounts -run "$first_half" -skip "$in_other_parts" -full; }

part_long_mounts_2() { phase "large sizes, second half" on_mounts -skip "$first_half|$in_other_parts" -full; }

part_long_faults() { phase "faults with large sizes" on_mounts -run "$faults" -full; }

# Each has a mount namespace of its own, because tests look at all mounts.
part_long_hour() {
  local name
  for name in "$names/2" "$names/4" "$random"; do
    phase "an hour of $name" tests . -exec 'unshare --mount' -run "$name" ./test/e2e -full &
  done
  phase "an hour of the local twin" tests . -exec 'unshare --mount' -run LocalTwin ./test/e2e -twin.seed 2 -twin.for 1h
}

part_fuzz() {
  local found
  for found in $(git grep -oP '^func \KFuzz\w*' -- '*_test.go'); do
    phase "$found" go -C "$(dirname "$found")" test -vet=off -run '^$' -fuzz "^${found#*:}\$" -fuzztime 1m
  done
}

part_upgrade_test() { phase "upgrade from the last release" scripts/upgrade-test; }

part_backup_test() { phase "backups of a deleted cluster" scripts/backup-test; }

part_s3_test() {
  phase "versitygw's cases that wait for a retention" tests s3 -tags suite "${own_network[@]}" -run SuiteOfVersitygw ./gateway -sleepers &
  phase "MinIO's answers, and its users' programs" scripts/s3-test
}

part_browser_test() { phase "the page for buckets" scripts/browser-test; }

part_package_test() { phase "packages" scripts/package-test; }

part_kubernetes_test() {
  phase "tools" scripts/install-tools jq:jq curl:curl openssl:openssl ip:iproute2
  phase "Kubernetes" scripts/kubernetes-test
}

in_guest() { # VERB...
  local verb
  phase "tools" scripts/install-tools qemu-system-x86_64:qemu-system-x86 busybox:busybox-static cpio:cpio xz:xz-utils mmdebstrap:mmdebstrap "${watchers[@]}"
  for verb; do phase "guest $verb" scripts/guest "$verb"; done
}

part_guest() { in_guest test calls notify; }

part_guest_debian() { in_guest shutdown disks pause; }

test_release() {
  local part
  unset RAPID_SEED
  test_flags=(-count=1 -timeout=90m)
  (($#)) || set -- "${release_parts[@]}"
  [[ $1 != long ]] || set -- "${long_parts[@]}"
  case $1 in
    long-*) phase "tools" install_tools chromium:chromium ;;
    upgrade-test) phase "tools" install_tools ;;
  esac
  for part; do
    "part_${part//-/_}"
    wait
  done
}

test_long() {
  if (($# == 0)); then
    test_release long
  else
    phase "tools" install_tools chromium:chromium
    phase "$1" go test -vet=off -timeout 12h -count=1 -v -parallel 4 -run "$1" ./test/e2e -full
  fi
}
