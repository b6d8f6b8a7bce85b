package cli

import (
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// WriteManual writes the manual pages of a program into a folder, which it makes.
func WriteManual(root *cobra.Command, section, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root.DisableAutoGenTag = true
	return doc.GenManTree(root, &doc.GenManHeader{Title: strings.ToUpper(root.Name()), Section: section, Source: "dfs " + Version()}, dir)
}

// Documented gives a program without subcommands the flags --completion and --man. They are no commands, because a mount
// point may have any name.
func Documented(cmd *cobra.Command) *cobra.Command {
	shell := cmd.Flags().String("completion", "", "print the completion script of bash, zsh or fish")
	dir := cmd.Flags().String("man", "", "write the manual page into this folder")
	check, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *shell != "" || *dir != "" {
			return nil
		}
		return check(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case *shell != "":
			return completion(cmd, *shell)
		case *dir != "":
			return WriteManual(cmd, "8", *dir)
		}
		return run(cmd, args)
	}
	return cmd
}

func completion(cmd *cobra.Command, shell string) error {
	switch strings.ToLower(strings.TrimSpace(shell)) {
	case "bash":
		return cmd.GenBashCompletionV2(cmd.OutOrStdout(), true)
	case "zsh":
		return cmd.GenZshCompletion(cmd.OutOrStdout())
	case "fish":
		return cmd.GenFishCompletion(cmd.OutOrStdout(), true)
	}
	return Usagef("--completion=%s: want bash, zsh or fish", shell)
}
