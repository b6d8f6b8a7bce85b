name: dfs
description: |
  distributed POSIX file system: command and mount
  Every mount of dfs sees every change at once, and no acknowledged byte is
  lost. This package mounts a cluster, and has the command of its admins.
depends: [fuse3]
scripts:
  postinstall: hooks/client-postinstall
  postremove: hooks/client-postremove
