package command

import (
	"context"
	"fmt"

	"dfs"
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

// FetchConfig lists all settings, or only the named one.
func (g *Env) FetchConfig(ctx context.Context, name string) (configView, error) {
	return g.FetchConfigAt(ctx, "", name)
}

// FetchConfigAt asks the cluster that a path on a mount leads to.
func (g *Env) FetchConfigAt(ctx context.Context, path, name string) (v configView, err error) {
	v.Schema = "dfs.config/v1"
	reply, err := Call(ctx, g.Admin, path, adminpb.AdminClient.Config, &adminpb.ConfigRequest{})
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

func (v configView) Table() Table {
	t := Table{Columns: []string{"NAME", "VALUE", "SET", "MEANING", "KIND", "DEFAULT"}, Narrow: 4}
	for _, s := range v.Settings {
		set := "no"
		if s.Set {
			set = "yes"
		}
		t.Rows = append(t.Rows, []string{s.Name, s.Value, set, s.Text, s.Kind, s.Default})
	}
	return t
}
