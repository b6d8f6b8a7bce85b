# shellcheck shell=bash disable=SC2154 # scripts/bench sets the options
# scripts/bench s3: the gateway beside MinIO and SeaweedFS. Each has one copy, and is told to sync before it answers.

# s3_cluster NAME SOURCE starts the programs that were built in the folder SOURCE.
s3_cluster() {
  "$2/scripts/cluster" up --dir "$work/$1" --installed --masters 1 --chunk-servers 1
  "$2/scripts/cluster" s3 --dir "$work/$1"
  "$2/bin/dfs" --masters "$(cat "$work/$1/masters")" s3 key import bench "$AWS_ACCESS_KEY_ID" --user 0 --path / <<<"$AWS_SECRET_ACCESS_KEY"
  servers+=("$1=$(sed -n 's/.*AWS_ENDPOINT_URL=//p' "$work/$1/s3.env")$(awk '{ printf "=%s", $1 }' "$work/$1"/*.pid)")
}

s3_dfs() { s3_cluster dfs "$repository"; }
s3_older() { s3_cluster older "$work/source"; }

s3_build() { (cd "$1" && export CGO_ENABLED=0 && go build -o bin/ ./cmd/... ./test/s3bench && go -C s3 build -o ../bin/ ./cmd/...); }

s3_minio() {
  minio --version | sed -n 1p
  HOME=$work MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \
    minio server --address 127.0.0.1:9000 "$work/minio" >"$work/minio.log" 2>&1 &
  peers+=($!) servers+=("MinIO=http://127.0.0.1:9000=$!")
}

s3_weed() {
  local try
  weed version | sed -n 1p
  mkdir "$work/weed"
  HOME=$work weed server -ip=127.0.0.1 -dir="$work/weed" -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=100 -s3 >"$work/weed.log" 2>&1 &
  peers+=($!) servers+=("SeaweedFS=http://127.0.0.1:8333=$!")
  for ((try = 0; try < 120; try++)); do
    if (exec 3<>/dev/tcp/127.0.0.1/8333) 2>/dev/null; then break; fi
    sleep 1
  done
  HOME=$work timeout 60 weed shell -master=127.0.0.1:9333 <<<'fs.configure -locationPrefix=/buckets/ -fsync -apply' | grep fsync
}

s3_end() {
  ((${#peers[@]} == 0)) || kill -KILL "${peers[@]}" || true
  wait 2>/dev/null
  [[ ! -e $work/dfs/masters ]] || "$repository/scripts/cluster" down --dir "$work/dfs" >&2
  [[ ! -e $work/older/masters ]] || "$work/source/scripts/cluster" down --dir "$work/older" >&2
  rm -rf --one-file-system "$work"
}

s3() {
  local system span=2s servers=()
  for system in "${systems[@]}"; do
    [[ $system =~ ^(dfs|older|minio|weed)$ ]] || bad "--systems: want some of dfs,older,minio,weed"
    [[ $system == dfs || $system == older ]] || command -v "$system" >/dev/null || die "$system is not in PATH: conda-forge has the packages minio-server and seaweedfs"
  done
  ((EUID == 0)) || die "s3 needs root, for a network namespace"
  work=${BENCH_S3_WORK:-$(mktemp -d "${dir:-/var/tmp}/dfs-bench-XXXXXX")} peers=()
  chmod 755 "$work" # for the daemons' user
  trap s3_end EXIT
  trap 'exit 130' INT TERM
  if [[ -z ${BENCH_S3_WORK:-} ]]; then # a build may need the network, and the peers must reach nothing
    s3_build "$repository"
    if [[ " ${systems[*]} " == *" older "* ]]; then
      git -C "$repository" archive --prefix=source/ "$older" | tar -x -C "$work"
      s3_build "$work/source"
    fi
    BENCH_S3_WORK=$work exec unshare --net "$0" s3 "${arguments[@]}"
  fi
  ip link set lo up
  export AWS_ACCESS_KEY_ID=bench-user AWS_SECRET_ACCESS_KEY=bench-secret AWS_EC2_METADATA_DISABLED=true
  for system in "${systems[@]}"; do "s3_$system" >&2; done
  ((${#size_options[@]} == 0)) || span=500ms
  "$repository/bin/s3bench" -rounds "$rounds" -for "$span" "${servers[@]}"
}

browser() { TMPDIR=${dir:-/var/tmp} "$repository/scripts/browser-test" --keys "$files" --rounds "$rounds" listing; }
