package main

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"dfs/test/reference"
)

func TestReferenceOfTheProgram(t *testing.T) {
	defaults := map[string]string{"allow-other": "on for root", "idmap": "on for root outside a container"}
	reference.Program(t, newCommand(), defaults)

	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	defaultOptions().register(own)
	reference.Page(t, "docs/reference/mount-options.md", "# Mount options\n\n"+
		"Give these to `-o`, or in `/etc/fstab`, separated by commas. `NAME=false` turns a switch off. See [Mount](../manual/mount.md).\n"+
		reference.Flags(own, "option", "", defaults)+"\n## Options of mount(8)\n"+
		reference.Table([]string{"options", "effect"}, [][]string{
			{optionNames(kernelOptions), "as on any Linux file system"},
			{optionNames(atimeOptions), "choose which reads update the access time; the default is `relatime`"},
			{optionNames(labelOptions), "SELinux labels, which the kernel applies"},
			{"`rw`, `remount`", "the opposite of `ro`; change the kernel's options of an existing mount"},
			{optionNames(ignoredOptions) + ", `x-...`", "accepted; dfs leaves them to mount(8) and systemd, or ignores them"},
		}))
}

func optionNames[T any](table map[string]T) string {
	return "`" + strings.Join(slices.Sorted(maps.Keys(table)), "`, `") + "`"
}
