package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/internal/cli"
	"dfs/internal/input"
	"dfs/proto/adminpb"
)

// configView is the schema of `dfs config list -o json`.
type configView struct {
	Schema   string        `json:"schema"` // dfs.config/v1
	Settings []settingView `json:"settings"`
}

type settingView struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Set     bool   `json:"set"` // false: each daemon uses its own flag
	Default string `json:"default"`
	Kind    string `json:"kind"`
	Text    string `json:"text"`
}

func newConfig(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "config",
		Short: "Show and change the settings of the whole cluster",
		Long: `The masters keep these settings, and all daemons hear of a change at once. A setting
overrides the flag of a daemon. Without it, each daemon uses its own flag.`,
	}, newConfigList(g), newConfigGet(g), newConfigSet(g))
}

// fetchConfig lists all settings, or only the named one.
func (g *environment) fetchConfig(ctx context.Context, name string) (configView, error) {
	return g.fetchConfigAt(ctx, "", name)
}

// fetchConfigAt asks the cluster that a path on a mount leads to.
func (g *environment) fetchConfigAt(ctx context.Context, path, name string) (v configView, err error) {
	v.Schema = "dfs.config/v1"
	var reply *adminpb.ConfigReply
	err = g.admin(ctx, path, func(ctx context.Context, c adminpb.AdminClient) (err error) {
		reply, err = c.Config(ctx, &adminpb.ConfigRequest{})
		return err
	})
	if s := dfs.FindSetting(name); s != nil {
		name = s.Name
	}
	for _, s := range reply.GetSettings() {
		if name == "" || s.Name == name {
			v.Settings = append(v.Settings, settingView{Name: s.Name, Value: s.Value, Set: s.Set, Default: s.Default, Kind: s.Kind, Text: s.Text})
		}
	}
	if err == nil && len(v.Settings) == 0 {
		err = fmt.Errorf("no setting is named %s: see dfs config list", name)
	}
	return v, err
}

func (v configView) table() table {
	t := table{columns: []string{"NAME", "VALUE", "SET", "MEANING", "KIND", "DEFAULT"}, narrow: 4}
	for _, s := range v.Settings {
		set := "no"
		if s.Set {
			set = "yes"
		}
		t.rows = append(t.rows, []string{s.Name, s.Value, set, s.Text, s.Kind, s.Default})
	}
	return t
}

func newConfigList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the settings with their values and meanings",
		Example: "  dfs config list\n  dfs config list -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			v, err := g.fetchConfig(cmd.Context(), "")
			if err != nil {
				return err
			}
			return g.emit(cmd, v, v.table(), nil)
		},
	}
}

func newConfigGet(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "get NAME",
		Short:   "Show one setting",
		Example: "  dfs config get repair-after",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := g.fetchConfig(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return g.emit(cmd, v, v.table(), nil)
		},
	}
}

func newConfigSet(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "set NAME=VALUE",
		Short: "Change a setting; NAME= goes back to the default",
		Example: `  dfs config set repair-after=30m
  dfs config set repair-rate=64MiB
  dfs config set repair-rate=`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			text := strings.Join(args, " ") // repair-rate = 64 MiB
			name, value, ok := input.Pair(text)
			if !ok || name == "" {
				return cli.Usagef("%s: want NAME=VALUE, for example repair-after=30m", text)
			}
			if s := dfs.FindSetting(name); s != nil {
				name = s.Name
				if plain, err := s.Canonical(value); err == nil {
					value = plain // otherwise the masters answer, because newer ones may accept it
				}
			}
			err := g.admin(cmd.Context(), "", func(ctx context.Context, c adminpb.AdminClient) error {
				_, err := c.SetConfig(ctx, &adminpb.SetConfigRequest{Name: name, Value: value})
				return err
			})
			if err == nil && name == "placement-groups" {
				fmt.Fprintln(cmd.ErrOrStderr(), "placement groups only double, and a lower number merges none: 'dfs status' shows how many there are")
			}
			return err
		},
	}
}
