# shellcheck shell=bash disable=SC2154,SC2016 # lines of shell are for the guest; dir, kernel and memory are those of scripts/guest
# A guest that is a whole Debian with systemd, on a disk of its own: it is switched off and on, and paused.

disk_size=8G
drives=() # options of qemu for further disks

# debian_image makes DIR/debian-SUITE.tar: a small Debian with its kernel. It is kept.
debian_image() {
  local tar=$dir/debian-$kernel.tar
  [[ -s $tar ]] && tar -tf "$tar" ./etc/crypttab &>/dev/null && return 0
  echo "making a Debian $kernel; it is kept in $tar" >&2
  mmdebstrap --quiet --variant=minbase --include=systemd-sysv,dbus,udev,iproute2,fuse3,linux-image-cloud-amd64,initramfs-tools,zstd,cryptsetup,e2fsprogs \
    "$kernel" "$dir/new.tar" "deb http://deb.debian.org/debian $kernel main"
  mv "$dir/new.tar" "$tar"
}

unit() { # NAME DESCRIPTION: the rest of the unit comes from standard input
  { printf '[Unit]\nDescription=%s\n' "$2" && cat; } >"$root/etc/systemd/system/$1"
}

# debian_disk FILL makes DIR/disk: that Debian, and what the command FILL puts into $root.
debian_disk() {
  local root=$dir/root
  debian_image
  rm -rf "$root" "$dir/disk"
  mkdir -p "$root"
  tar -xf "$dir/debian-$kernel.tar" -C "$root" --numeric-owner
  cp "$root"/boot/vmlinuz-* "$dir/vmlinuz"
  cp "$root"/boot/initrd.img-* "$dir/initrd"
  rm -rf "${root:?}"/boot/* "$root"/var/cache/apt "$root"/usr/share/{doc,man,locale}
  echo guest >"$root/etc/hostname"
  printf '127.0.0.1 localhost guest\n' >"$root/etc/hosts"
  printf '/dev/vda / ext4 defaults 0 1\n' >"$root/etc/fstab"
  build_shell "$root/usr/local/bin/shell"
  unit shell.service "Commands from outside" <<'UNIT'
[Service]
ExecStart=/usr/local/bin/shell
UNIT
  ln -s /etc/systemd/system/shell.service "$root/etc/systemd/system/multi-user.target.wants/"
  "$@"
  truncate -s "$disk_size" "$dir/disk"
  mkfs.ext4 -q -d "$root" "$dir/disk"
  rm -rf "$root"
}

# with_programs adds the programs of this working tree as services, and a mount in /etc/fstab.
with_programs() {
  local n
  (cd "$repository" && CGO_ENABLED=0 go build -ldflags '-s -w' -o "$root/usr/local/bin/" ./cmd/...)
  ln -s /usr/local/bin/dfs-mount "$root/usr/sbin/mount.fuse.dfs"
  mkdir -p "$root/mnt/dfs" "$root/var/lib/dfs"
  printf '127.0.0.1 /mnt/dfs fuse.dfs _netdev,noauto,op-timeout=120s 0 0\n' >>"$root/etc/fstab"
  # Network file systems are unmounted before what is needed for them ends.
  unit dfs-master.service "dfs master" <<'UNIT'
After=network.target
Before=remote-fs-pre.target
Wants=remote-fs-pre.target
[Service]
ExecStart=/bin/sh -c 'test -e /var/lib/dfs/master/identity || first=--bootstrap; exec dfs-master --name master --dir /var/lib/dfs/master --listen 127.0.0.1:7400 --gossip-listen 127.0.0.1:7401 --admin-listen 127.0.0.1:0 --expected 1 $first'
UNIT
  for n in 1 2 3; do
    unit "dfs-chunk-$n.service" "dfs chunk server $n" <<UNIT
After=network.target
Before=remote-fs-pre.target
Wants=remote-fs-pre.target
[Service]
ExecStart=/usr/local/bin/dfs-chunk --name chunk-$n --dir /var/lib/dfs/chunk-$n --listen 127.0.0.1:750$n --gossip-listen 127.0.0.1:760$n --admin-listen 127.0.0.1:0 --host chunk-$n --masters 127.0.0.1
UNIT
  done
}

# with_packages OLD NEW adds the packages of two folders.
with_packages() {
  mkdir -p "$root"/opt/{old,new}
  cp "$1"/*_amd64.deb "$root/opt/old"
  cp "$2"/*_amd64.deb "$root/opt/new"
}

# start_debian boots it. Its clock is the clock of this machine, which must be quiet: an emulated processor is slow.
start_debian() {
  machine "$dir/vmlinuz" "$dir/initrd" "root=/dev/vda rw net.ifnames=0 systemd.show_status=no" \
    -drive "file=$dir/disk,format=raw,if=virtio,cache=unsafe" "${drives[@]}" -nic user,model=virtio-net-pci \
    -chardev "pipe,id=monitor,path=$dir/monitor" -mon chardev=monitor -smp 2
}

# shutdown_test has systemd switch the machine off just after files were written, and looks for them after the next boot.
shutdown_test() {
  # An emulated machine is slow: all servers answer after some tries.
  local serve='systemctl start dfs-master dfs-chunk-1 dfs-chunk-2 dfs-chunk-3; for try in 1 2 3 4 5 6 7 8 9 10 11 12; do dfs --masters 127.0.0.1 --timeout 20s status >/var/tmp/status 2>&1 && break; sleep 3; done; cat /var/tmp/status; mount /mnt/dfs'
  debian_disk with_programs
  start_debian
  run "$serve && findmnt -n /mnt/dfs"
  run 'cp -r /usr/lib/systemd /mnt/dfs/ && cd /usr/lib/systemd && find . -type f -exec sha256sum {} + | sort >/var/tmp/sums && sync -f /var/tmp/sums; wc -l </var/tmp/sums'
  # The test syncs nothing more on the mount, and the last files are a moment old.
  run 'head -c 50000000 /dev/urandom >/var/tmp/last; sync -f /var/tmp; cp /var/tmp/last /mnt/dfs/last; systemctl poweroff --no-block'
  while live; do sleep 0.2; done
  start_debian
  run "$serve"
  run 'cmp /var/tmp/last /mnt/dfs/last && cd /mnt/dfs/systemd && sha256sum --quiet -c /var/tmp/sums && echo "all files are there after a shutdown by systemd"'
}

# await LINE repeats a line of shell in the guest until it succeeds, for five minutes.
await() { run "end=\$((\$(date +%s) + 300)); until { $1; } >/var/tmp/said 2>&1; do [ \$(date +%s) -lt \$end ] || { cat /var/tmp/said; exit 1; }; sleep 3; done"; }

# boot_again switches the machine off just after a write, and on again. The services and the mount come back by themselves.
boot_again() {
  run 'head -c 5000000 /dev/urandom >/var/tmp/last; sync -f /var/tmp; cp /var/tmp/last /mnt/dfs/last; systemctl poweroff --no-block'
  while live; do sleep 0.2; done
  start_debian
  await 'dfs status && mountpoint /mnt/dfs'
  run 'cmp /var/tmp/last /mnt/dfs/last && diff -r /etc/systemd /mnt/dfs/systemd --no-dereference && echo "all files are there after a boot"'
}

# packages_test OLD NEW does with the packages what an admin does on one machine.
packages_test() {
  debian_disk with_packages "$@"
  start_debian
  run 'uname -r && dpkg -i /opt/old/*.deb >/dev/null && dfs setup new 127.0.0.1 --disk /srv/dfs --mount /mnt/dfs --timeout 2m >/dev/null'
  await 'dfs policy set --root / copies=1 && dfs status'
  run 'cp -r /etc/systemd /mnt/dfs/'
  boot_again
  # A daemon that has not restarted runs a program that is deleted.
  run 'dpkg -i /opt/new/*.deb && for unit in dfs-master dfs-chunk; do test /proc/$(systemctl show --value -p MainPID $unit)/exe -ef /usr/bin/$unit || exit; done'
  run 'cmp /var/tmp/last /mnt/dfs/last && dfs --version'
  boot_again
  run 'umount /mnt/dfs && dpkg --purge dfs-server dfs >/dev/null && ! systemctl is-active --quiet dfs-master dfs-chunk && test ! -e /etc/dfs -a ! -e /usr/bin/dfs'
  run 'test -s /var/lib/dfs/master/identity -a -d /srv/dfs/chunks && echo "the packages are gone, and the data is there"'
}

# with_recipe PACKAGES adds packages, and the manual's commands for encrypted disks.
with_recipe() {
  cp "$1"/*_amd64.deb "$root/opt"
  sed -n '/^```sh$/,/^```$/{/^```/!p}' "$repository/docs/manual/encrypt-disks.md" >"$root/opt/recipe"
}

# disks_test [PACKAGES] follows the manual on one machine. Then it searches the disks for the name and the data of a file.
disks_test() {
  local name options word=secret-$RANDOM$RANDOM file=name-$RANDOM$RANDOM packages=${1:-$dir/packages}
  (($#)) || { rm -rf "$packages" && "$repository/scripts/package" --out "$packages" --arch amd64 --formats deb; }
  options=$(grep -o 'disk-cache=.*' "$repository/docs/manual/encrypt-disks.md")
  for name in master data cache plain; do
    rm -f "$dir/$name.disk"
    truncate -s 2G "$dir/$name.disk"
    drives+=(-drive "file=$dir/$name.disk,format=raw,if=virtio,cache=unsafe")
  done
  debian_disk with_recipe "$packages"
  start_debian
  run 'dpkg -i /opt/*.deb >/dev/null && sh -e /opt/recipe && dfs setup new 127.0.0.1 --disk /srv/disk1 --mount /mnt/dfs --timeout 2m >/dev/null'
  run "umount /mnt/dfs && sed -i '/fuse.dfs/s|_netdev|&,$options|' /etc/fstab && mkfs.ext4 -q /dev/vde && mkdir /srv/big && echo '/dev/vde /srv/big ext4 nofail 0 2' >>/etc/fstab"
  run 'systemctl daemon-reload && mount /srv/big && systemctl start /mnt/dfs && dfs setup disk add /srv/big --class hdd --timeout 2m'
  await 'dfs policy set --root / copies=1 && dfs status'
  run "cd /mnt/dfs && mkdir old && yes $word | head -c 2000000 >$file && yes aged-file | head -c 2000000 >old/f && cp -r /etc/systemd . && dfs policy age old --after 1s copies=1,on=hdd"
  await 'dfs where /mnt/dfs/old/f | tail -n 1 | grep chunk-guest-hdd'
  boot_again
  run "dfs cache warm /mnt/dfs && yes aged-file | head -c 2000000 | cmp - /mnt/dfs/old/f && dfs setup check && dfs status && dfs disks list"
  await 'dfs disks list | grep "/srv/disk1 .* default  *yes" && dfs disks list | grep "/srv/big .* hdd  *no"'
  await "grep -rq $word /var/cache/dfs && grep -rq $word /srv/disk1 && grep -rq $file /var/lib/dfs"
  run 'umount /mnt/dfs && dpkg --purge dfs-server dfs >/dev/null && ! systemctl is-active --quiet dfs-chunk@hdd && test ! -e /etc/dfs && systemctl poweroff --no-block'
  while live; do sleep 0.2; done
  has_word() { tar --sparse -cf - -C "$dir" "${@:2}" | grep -czF "$1" >/dev/null; }
  has_word aged-file plain.disk || die "the search does not find the file on the plain disk"
  if has_word "$word" disk {master,data,cache,plain}.disk; then die "a disk has the data of a file in clear"; fi
  # The plain disk has a metadata backup, as the manual warns.
  if has_word "$file" disk {master,data,cache}.disk; then die "a disk has the name of a file in clear"; fi
  echo "only the plain disk has a file in clear"
}

# outside runs a cluster on this machine, which the guest reaches at the address that qemu has for its host.
outside=10.0.2.2
outside_up() {
  local n
  ip link set lo up
  ip addr add "$outside/32" dev lo
  "$repository/bin/dfs-master" --name master --dir "$dir/out/master" --listen 0.0.0.0:7400 --advertise "$outside:7400" --gossip-listen 127.0.0.1:7401 --admin-listen 127.0.0.1:0 \
    --expected 1 --bootstrap >"$dir/out/master.log" 2>&1 </dev/null &
  for n in 1 2 3; do
    "$repository/bin/dfs-chunk" --name "chunk-$n" --dir "$dir/out/chunk-$n" --listen "0.0.0.0:750$n" --advertise "$outside:750$n" --gossip-listen "127.0.0.1:760$n" --admin-listen 127.0.0.1:0 \
      --host "chunk-$n" --masters "$outside" >"$dir/out/chunk-$n.log" 2>&1 </dev/null &
  done
  until "$repository/bin/dfs" --masters "$outside" status >/dev/null; do sleep 1; done
  mkdir -p "$dir/out/mnt"
  "$repository/bin/dfs-mount" --log-file "$dir/out/mount.log" "$outside" "$dir/out/mnt"
}

outside_down() {
  local pids
  umount "$dir/out/mnt" || true
  mapfile -t pids < <(jobs -p)
  kill "${pids[@]}" 2>/dev/null || true
  wait
}

# pause_test stops the machine's processor for longer than any lease lasts, changes what it has looked at, and lets it go on.
pause_test() {
  local n late=0
  rm -rf "$dir/out"
  mkdir -p "$dir/out"
  (cd "$repository" && CGO_ENABLED=0 go build -o bin/ ./cmd/...)
  debian_disk with_programs
  trap 'down; outside_down' EXIT
  outside_up
  start_debian
  run "ip link set eth0 up && ip addr add 10.0.2.15/24 dev eth0 && dfs-mount --log-file /var/tmp/mount.log $outside /mnt/dfs"
  for n in 1 2 3 4 5; do
    echo "before $n" >"$dir/out/mnt/file"
    mkdir -p "$dir/out/mnt/folder-$n"
    run "cat /mnt/dfs/file && ls /mnt/dfs/folder-$n && stat -c %n /mnt/dfs/file"
    echo stop >"$dir/monitor.in"
    sleep 2
    # A change that needs the leases of a silent machine waits until they have expired.
    echo "after $n" >"$dir/out/mnt/new" && mv "$dir/out/mnt/new" "$dir/out/mnt/file" && rmdir "$dir/out/mnt/folder-$n"
    sleep 2
    echo cont >"$dir/monitor.in"
    # Record what the guest sees in each tenth of a second after the pause.
    run "for i in 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do echo \$i \$(cat /mnt/dfs/file) \$(ls -d /mnt/dfs/folder-$n 2>/dev/null); sleep 0.1; done" >"$dir/seen"
    awk -v n="$n" '$2 == "before" || NF > 3 { old = $1 } END { printf "pause %d: nothing old after %.1f s\n", n, (old == "" ? 0 : old + 1) / 10; exit old >= 15 }' "$dir/seen" || late=1
  done
  ((late == 0)) || die "the guest shows what was, more than 1.5 s after it went on"
}
