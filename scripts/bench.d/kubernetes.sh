# scripts/bench kubernetes: the driver on the nodes of scripts/kubernetes-test. Sourced, not run.
# shellcheck shell=bash

kubernetes() {
  local test=$repository/scripts/kubernetes-test all='pause speed memory clone crowd' part weed
  only=${only:-$all}
  for part in ${only//,/ }; do [[ " $all " == *" $part "* ]] || bad "--only $part: kubernetes has $all"; done
  ((rounds > 1)) || bad "kubernetes wants two rounds or more"
  weed=$(command -v weed) || [[ $only != *memory* ]] || die "memory needs the program weed in PATH: install seaweedfs from conda-forge"
  "$repository/scripts/install-tools" sqlite3:sqlite3 git:git tar:tar
  build
  nodes=${dir:-/var/tmp}/dfs-bench-$$
  trap '[[ ! -d $nodes ]] || "$repository/scripts/kubernetes-test" down "$nodes"' EXIT
  trap 'exit 130' INT TERM
  "$test" up "$nodes" >&2
  install -D -t "$nodes/figures" "$repository/bin/dfs-bench"
  ln -s "$(go env GOROOT)" "$nodes/figures/goroot" # the trees are of its source
  echo "dfs $(dfs_version), three nodes with a master and a chunk server each, on one machine with $(nproc) cores, Linux $(uname -r)."
  "$test" exec "$nodes" -- "$test" run-figures "$nodes" "$only" "$rounds" "$files" "$gib" "$weed" "${size_options[@]}"
}
