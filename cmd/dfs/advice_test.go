package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"dfs"
)

// advised finds a command in a text: in quotes, or up to the end of its clause.
var advised = regexp.MustCompile(`(^|[ '(])dfs ([a-z][^'",;:()|<>\n]*)`)

// noAdvice has texts that only look like commands: a sentence, and the arguments of rclone.
var noAdvice = []string{"setup writes", "s3 provider="}

// typeable returns an error if a text names a command, flag or setting that does not exist. Outside of quotes, "dfs" may
// also be the name of the product.
func typeable(root *cobra.Command, text string) (commands int, _ error) {
	for _, m := range advised.FindAllStringSubmatch(text, -1) {
		line, _, _ := strings.Cut(m[2], ". ")
		words, cmd := strings.Fields(strings.TrimSuffix(line, ".")), root
		for len(words) > 0 {
			i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == words[0] || c.HasAlias(words[0]) })
			if i < 0 {
				break
			}
			cmd, words = cmd.Commands()[i], words[1:]
		}
		if cmd == root && m[1] != "'" {
			continue
		}
		if slices.ContainsFunc(noAdvice, func(s string) bool { return strings.HasPrefix(line, s) }) {
			continue
		}
		commands++
		takesWords := cmd != root && (!cmd.HasSubCommands() || strings.Contains(cmd.Use, " "))
		if len(words) > 0 && !takesWords && words[0][0] >= 'a' {
			return 0, fmt.Errorf("%q has no command %q", cmd.CommandPath(), words[0])
		}
		for _, word := range words {
			name, _, assigns := strings.Cut(word, "=")
			if word == "--" || word == "dfs" {
				break
			}
			if flag, is := strings.CutPrefix(name, "--"); is && flag != "help" && !strings.Contains(flag, "%") && cmd.Flag(flag) == nil {
				return 0, fmt.Errorf("%q has no flag %s", cmd.CommandPath(), name)
			}
			if cmd.CommandPath() == "dfs config set" && assigns && name >= "a" && dfs.FindSetting(name) == nil {
				return 0, fmt.Errorf("there is no setting %s", name)
			}
		}
	}
	return commands, nil
}

// TestAdviceNamesRealCommands reads each string of the programs: reasons of the status, errors, log lines and help.
func TestAdviceNamesRealCommands(t *testing.T) {
	root, commands := newCommand(), 0
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpCmd()
	for _, wrong := range []string{"run 'dfs mend'", "wait, then dfs servers forget x", "dfs check --gone names them", "'dfs config set keep=1'"} {
		if _, err := typeable(root, wrong); err == nil {
			t.Errorf("%q passes", wrong)
		}
	}
	err := filepath.WalkDir("../..", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() && name != "../.." && (e.Name() == "test" || e.Name() == "proto" || e.Name()[0] == '.') {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		places := token.NewFileSet()
		file, err := parser.ParseFile(places, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if s, is := n.(*ast.BasicLit); is && s.Kind == token.STRING {
				text, _ := strconv.Unquote(s.Value) // the parser has checked it
				found, err := typeable(root, text)
				if commands += found; err != nil {
					t.Errorf("%s: %v", places.Position(s.Pos()), err)
				}
			}
		}
		return nil
	})
	if err != nil || commands < 200 {
		t.Errorf("%d commands: %v", commands, err)
	}
}
