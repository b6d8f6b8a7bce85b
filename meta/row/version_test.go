package row

import (
	"slices"
	"testing"

	"dfs"
)

// decf10f wrote such rows.
func TestFolderNoteWithOnlyATimeAdmitsNobody(t *testing.T) {
	if got, err := DecodeFolderNotes(EncodeNumber(nil, 7)); err != nil || !slices.Equal(got, []FolderNote{{Nanos: 7, Mode: dfs.TypeDir}}) {
		t.Errorf("got %v, %v", got, err)
	}
}
