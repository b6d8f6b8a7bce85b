//go:build !linux

package disk

const openDirect = 0
