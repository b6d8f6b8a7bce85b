# shellcheck shell=bash
# What scripts/test runs for a commit.

export RAPID_SEED=${RAPID_SEED:-1}

# The race detector would find nothing in packages without goroutines, and it would turn internal/host/socket off.
plain=(. ./placement ./chunk/code ./internal/host/socket ./meta ./test/released ./test/report)
rules=(./test/locks ./test/tidy) # their answers depend on files that the go command does not know of
mounts=(./internal/mount/mounthost ./test/lostfs ./test/posix)

# The tests of test/cluster that quick and race run: the main promises, in virtual time.
core='^Test(RandomHistoriesInVirtualTime|AppendsInVirtualTime|PermissionsCountAtOnceInVirtualTime|ObjectsAreLinearizable)$'
core_flags=(-run "$core" -history.seeds 1 -append.seeds 1)
table_of_calls='^Test(AllWaysToWrite|RandomProgram)'

# The S3 clients in the gateway's tests reach nothing but the gateway.
own_network=(-exec "unshare --net sh -c 'ip link set lo up && exec \"\$@\"' sh")

# find_packages lists the packages that no phase names, so a new package needs no change here. The slowest are late in
# the alphabet. They start first, so that none runs alone at the end.
find_packages() {
  mapfile -t packages < <(go list -e ./... | grep -vxFf <(go list -e "${plain[@]}" "${rules[@]}" "${mounts[@]}" ./client ./test/{cluster,sim,e2e}) | sort -r)
}

watchers=(inotifywait:inotify-tools strace:strace node:nodejs syncthing:syncthing) # the programs of the tests of notify

install_tools() {
  scripts/install-tools shellcheck:shellcheck git:git gcc:gcc nft:nftables fusermount3:fuse3 ip:iproute2 nsenter:util-linux fio:fio sqlite3:sqlite3 \
    setfacl:acl setfattr:attr setcap:libcap2-bin rsync:rsync restic:restic curl:curl tar:tar zip:zip unzip:unzip diff:diffutils busybox:busybox-static \
    pg_ctlcluster:postgresql mariadbd:mariadb-server-core mariadb:mariadb-client-core smbd:samba '/usr/lib*/*/samba/vfs/fruit.so:samba-vfs-modules' smbclient:smbclient \
    ganesha.nfsd:nfs-ganesha-vfs nfs-cp:libnfs-utils prometheus:prometheus rclone:rclone s3cmd:s3cmd '/usr/lib/python3*/*-packages/boto3:python3-boto3' "${watchers[@]}" "$@"
}

check_format() {
  local unformatted
  unformatted=$(find . -name '*.go' -not -name '*.pb.go' -not -path './.*/*' -not -path './bin/*' -exec gofmt -l {} +)
  [[ -z $unformatted ]] || die "gofmt would change: $unformatted"
}

check_scripts() {
  grep -rlIE '^#!.*\b(ba)?sh$' .ci scripts | xargs shellcheck --external-sources --check-sourced --source-path=SCRIPTDIR
  shellcheck --shell=sh scripts/package.d/hooks/*
}

check_modules() {
  local module differing
  go mod tidy -diff >/dev/null || die "go.mod is not tidy: run 'go mod tidy'"
  for module in s3 csi mirror; do
    go -C $module mod tidy -diff >/dev/null || die "$module/go.mod is not tidy: run 'go -C $module mod tidy'"
    differing=$(awk '/^\t/ { if ($1 in had && had[$1] != $2) print $1; had[$1] = $2 }' go.mod $module/go.mod)
    [[ -z $differing ]] || die "go.mod and $module/go.mod need the same versions, so that one build serves both: $differing"
  done
  go mod verify >/dev/null
}

# "go tool" would ignore the compiler's flags, and so compile the standard library once more.
staticcheck() { go run -modfile=scripts/tools.mod -exec "env -C $1" honnef.co/go/tools/cmd/staticcheck ./...; }

# lint MODULE: with a cold cache s3 takes minutes, because both tools analyze all its dependencies.
lint() {
  phase "go vet in $1" roomy go -C "$1" vet ./...
  phase "staticcheck in $1" roomy staticcheck "$1"
}

check_source() {
  phase "gofmt" check_format
  phase "house rules" roomy tests . -count=1 "${rules[@]}"
  phase "shellcheck" check_scripts
  phase "generated code" scripts/gen --check
  phase "modules" check_modules
  lint .
  lint csi
  lint mirror
}

# without_a_clock runs what does not care how slow the machine is.
without_a_clock() {
  phase "simulations" roomy tests . -timeout=90m ./test/sim
  phase "state machine, placement, released packages" roomy tests . -timeout=40m "${plain[@]}"
}

# compile MODULE ARGUMENT... fills the build cache. Unlike "go build" it links nothing.
compile() { roomy go -C "$1" list -export "${@:2}" >/dev/null; }

compile_tests() {
  local module
  for module in . s3 csi mirror; do compile $module -tags suite -test ./...; done
}

test_all() {
  phase "tools" install_tools &
  phase "build" compile . ./cmd/...
  phase "build of the gateway" compile s3 ./...
  phase "build of dfs-mirror" compile mirror ./...
  wait
  find_packages
  # The tests on mounts wait much, and the idle work fills their pauses.
  idle phase "build of the tests" compile_tests &
  idle check_source &
  idle without_a_clock &
  phase "real mounts" tests . -timeout=55m -parallel 6 ./test/e2e
  # Virtual time uses one core, so all the rest runs beside it.
  phase "clusters in one process" roomy tests . -parallel 4 ./test/cluster &
  phase "packages" roomy tests . -p 2 "${packages[@]}"
  phase "client" roomy tests . ./client -rapid.checks 20
  phase "S3 gateway, with the suite of versitygw" roomy tests s3 -tags suite "${own_network[@]}" ./... &
  phase "driver for Kubernetes, with csi-sanity" roomy tests csi ./...
  phase "backups, mirrors and imports" roomy tests mirror "${own_network[@]}" ./...
  phase "other packages with mounts" tests . -p 1 -parallel 6 "${mounts[@]}"
  wait
  phase "every test function has run" all_have_run
}

test_quick() {
  test_flags=(-timeout=15m) # results may come from the cache
  scripts/install-tools shellcheck:shellcheck git:git
  find_packages
  { check_source; lint s3; phase "core of the clusters" roomy tests . ./test/cluster "${core_flags[@]}"; } &
  phase "packages" roomy tests . -p 3 "${packages[@]}" "${plain[@]}"
  phase "client" roomy tests . ./client -rapid.checks 20
  phase "S3 gateway" roomy tests s3 ./...
  phase "driver for Kubernetes" roomy tests csi ./kube ./controller ./cluster
}

test_race() {
  phase "tools" scripts/install-tools gcc:gcc fusermount3:fuse3
  find_packages
  CGO_ENABLED=1 phase "race: build" compile . -race -tags pebblegozstd ./cmd/...
  # TestScripts runs whole clusters in real time, which the race detector slows down too much.
  phase "race: packages" race . -p 3 -skip '^TestScripts$' "${packages[@]}"
  # Each of these two uses one core.
  idle phase "race: core of the clusters" race . ./test/cluster "${core_flags[@]}" &
  phase "race: client" race . ./client -rapid.checks 20
  phase "race: daemons below real mounts" tests . -parallel 3 -run "$table_of_calls" ./test/e2e -race.programs
}
