package disk

import "syscall"

const openDirect = syscall.O_DIRECT
