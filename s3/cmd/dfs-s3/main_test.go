package main

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"dfs/internal/cli"
	"dfs/internal/host/machine"
)

func TestSetupKnowsEachSetting(t *testing.T) {
	names := machine.S3.Names()
	newCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if i := slices.Index(names, cli.EnvName(f.Name)); i >= 0 {
			names = slices.Delete(names, i, i+1)
		} else if !f.Hidden && !cli.DescribesProgram(f.Name) {
			t.Errorf("internal/host/machine lacks --%s", f.Name)
		}
	})
	if len(names) > 0 {
		t.Errorf("the gateway does not read %v", names)
	}
}

func TestFlagsOfThePageAreChecked(t *testing.T) {
	for flags, want := range map[string]string{
		"--browser-listen 9001": "", // it stays on loopback, like S3
		"--browser-listen :7601 --listen :7600 --plain-http --browser-endpoint https://s3.example.org/": "",
		"--browser-listen :7600":                      "one of its own",
		"--browser-listen 0.0.0.0:7601":               "put that on the network too",
		"--browser-listen :page":                      "is not a port",
		"--browser-endpoint s3.example.org":           "want the URL",
		"--browser-endpoint https://example.org/path": "without a path",
	} {
		cmd := newCommand()
		cmd.SetArgs(strings.Fields("--check --masters 127.0.0.1 " + flags))
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", flags, err, want)
		}
	}
}
