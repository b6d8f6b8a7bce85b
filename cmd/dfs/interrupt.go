package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"
)

// interruptGrace is how long a command may take to end by itself after a signal.
const interruptGrace = 500 * time.Millisecond

// interruptible lets one signal end a command, and those below it, that waits in a system call on a mount. Go takes the
// signal in another thread, so the mount does not hear of it.
func interruptible(cmd *cobra.Command) *cobra.Command {
	for _, below := range cmd.Commands() {
		interruptible(below)
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			done := make(chan error, 1)
			go func() { done <- run(cmd, args) }() // ends with the process at the latest
			select {
			case err := <-done:
				return err
			case <-cmd.Context().Done():
			}
			select {
			case err := <-done:
				return err
			case <-time.After(interruptGrace):
				return errors.New("interrupted while waiting for the mount")
			}
		}
	}
	return cmd
}
