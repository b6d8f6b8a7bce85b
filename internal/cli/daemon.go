package cli

import (
	"os"
	"os/signal"
	"strings"
	"syscall"
	"unicode"

	"github.com/spf13/pflag"
)

// BeginDaemon prepares the process of a master or a chunk server. main calls it first.
func BeginDaemon() {
	HideTokens()
	// Log rotation and a closed terminal send SIGHUP. With signal.Ignore, the programs of hooks would ignore it too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
}

// CheckNames refuses flags with names that could forge a line of the status or of a log.
func CheckNames(flags *pflag.FlagSet, names ...string) error {
	for _, name := range names {
		if value := flags.Lookup(name).Value.String(); strings.ContainsFunc(value, unicode.IsControl) {
			return Usagef("--%s=%q: want a name without line breaks and other control characters", name, value)
		}
	}
	return nil
}
