// Package device reads the kernel's requests from /dev/fuse, gives them to go-fuse's decoder, and writes the replies.
//
// It owns the readers, their buffers, and the inbox in which requests outlive a process. It knows neither files nor the client.
package device
