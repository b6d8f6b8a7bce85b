# shellcheck shell=bash disable=SC2154 # repository, parts and tools are those of scripts/kubernetes-test
# The programs and images of the test's Kubernetes. All of them stay in the folder $tools.

from_conda=(kubernetes-{server,node,client}'=1.34.3' etcd kubernetes-helm runc postgresql)
from_debian=(containernetworking-plugins busybox-static)

# image NAME.tar FOLDER [COMMAND] packs a folder as the image NAME:test.
image() {
  local made
  made=$(mktemp -d "$1-XXXXXX")
  tar -C "$2" --owner=0 --group=0 -cf "$made/layer.tar" .
  jq -n --arg arch "$(go env GOHOSTARCH)" --arg layer "sha256:$(sha256sum <"$made/layer.tar" | cut -d ' ' -f 1)" --arg command "${3:-}" \
    '{os: "linux", architecture: $arch, config: {Env: ["PATH=/bin"], Cmd: ($command / " ")}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$made/config.json"
  jq -n --arg name "$(basename "$1" .tar):test" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >"$made/manifest.json"
  tar -C "$made" -cf "$1" manifest.json config.json layer.tar
  rm -r "$made"
}

# shell_image is busybox. Its links into /usr let a pod run the machine's programs, if it mounts that folder.
shell_image() {
  local root=$tools/shell name
  rm -rf "$root" && mkdir -p "$root"/{bin,etc,tmp} && chmod 1777 "$root/tmp"
  cp "$(find "$tools/debian" -type f -name busybox -path '*/bin/*')" "$root/bin/"
  for name in $("$root/bin/busybox" --list); do [[ $name == busybox ]] || ln -s busybox "$root/bin/$name"; done
  ln -s usr/lib usr/lib64 "$root/"
  printf '%s\n' root:x:0:0::/:/bin/sh user:x:1000:1000::/tmp:/bin/sh >"$root/etc/passwd"
  image "$tools/images/shell.tar" "$root" 'sleep 2147483647'
}

# get_tools does nothing while the folder is as this file and go.sum want it.
get_tools() {
  local program package wanted
  for program in go micromamba apt-get dpkg jq curl openssl ip unshare nsenter flock; do
    command -v $program >/dev/null || die "it needs the program $program: see scripts/kubernetes-test --help"
  done
  wanted=$({ echo "${from_conda[@]}" "${from_debian[@]}" && declare -f image shell_image && cat "$parts"/{go.sum,names/main.go}; } | sha256sum)
  [[ $(cat "$tools/complete" 2>/dev/null) != "$wanted" ]] || return 0
  say "installing Kubernetes into $tools"
  mkdir -p "$tools"/{bin,debian,images,sidecars}
  micromamba "$([[ -d $tools/conda ]] && echo install || echo create)" --yes --quiet --prefix "$tools/conda" --channel conda-forge "${from_conda[@]}"
  (cd "$tools/debian" && apt-get -qq -o APT::Sandbox::User=root download "${from_debian[@]}" && for package in ./*.deb; do dpkg -x "$package" . && rm "$package"; done)
  say "compiling containerd and the sidecars"
  CGO_ENABLED=0 go build -C "$parts" -ldflags '-s -w' -o "$tools/bin/" tool ./names
  rm -rf "$tools/crds"
  cp -r --no-preserve=mode "$(go list -C "$parts" -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)/config/crd" "$tools/crds"
  ln -f "$tools"/bin/csi-* "$tools/sidecars/"
  image "$tools/images/sidecars.tar" "$tools/sidecars"
  shell_image
  echo "$wanted" >"$tools/complete"
}

# build_image puts the programs of this working tree into $work/root/bin, and packs them. scripts/package would compile
# everything again, with other flags.
build_image() {
  local module
  mkdir -p "$work/root/tmp" && chmod 1777 "$work/root/tmp"
  for module in . s3 mirror csi; do CGO_ENABLED=0 go build -C "$repository/$module" -ldflags '-s -w' -o "$work/root/bin/" ./cmd/...; done
  if [[ -n ${DFS_KUBERNETES_IMAGE:-} ]]; then cp "$DFS_KUBERNETES_IMAGE" "$work/dfs.tar"; else image "$work/dfs.tar" "$work/root"; fi
}

# get_release puts the source and the image of the last release into $tools/release, for the step released.
get_release() {
  local commit module folder=$tools/release
  commit=$("$repository/scripts/last-release")
  [[ $(cat "$folder/commit" 2>/dev/null) != "$commit" ]] || return 0
  say "compiling the last release"
  rm -rf "$folder" && mkdir -p "$folder"/{source,root/tmp} && chmod 1777 "$folder/root/tmp"
  git -C "$repository" archive "$commit" | tar -x -C "$folder/source"
  for module in . csi; do CGO_ENABLED=0 go build -C "$folder/source/$module" -buildvcs=false -ldflags '-s -w' -o "$folder/root/bin/" ./cmd/...; done
  image "$folder/released.tar" "$folder/root"
  echo "$commit" >"$folder/commit"
}
