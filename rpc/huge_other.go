//go:build !linux

package rpc

func adviseHuge([]byte) {}
