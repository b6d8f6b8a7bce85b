package health

import "fmt"

// MutedPrefix stands before a code in the name of the cluster's setting for its mute.
const MutedPrefix = "muted-"

// Mute returns the end of a code's mute in Unix seconds, or 0. only identifies the fault that it is limited to, if any.
func Mute(settings map[string]string, code string) (until int64, only string) {
	_, _ = fmt.Sscan(settings[MutedPrefix+code], &until, &only) // either may be missing
	return until, only
}
