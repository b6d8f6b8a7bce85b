package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestKilledPluginStartsAgainAndOneThatCannotStartDoesNot(t *testing.T) {
	log := filepath.Join(t.TempDir(), "starts")
	err := respawn(t.Context(), slog.New(slog.DiscardHandler), []string{"sh", "-c", `printf x >>"$0"; [ "$(cat "$0")" = xxx ] || kill -9 $$; exit 1`, log})
	if starts, _ := os.ReadFile(log); err == nil || string(starts) != "xxx" {
		t.Errorf("%d starts, and then %v", len(starts), err)
	}
}
