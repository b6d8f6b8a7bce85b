package trail

import (
	"bytes"
	"testing"

	"dfs"
)

func TestTrailKeepsTheNewestPlaces(t *testing.T) {
	var long Trail
	for i := range dfs.Ino(PlacesMax + 2) {
		long.Add(Place{i, "name", Now})
	}
	got, err := Decode(long.Encode())
	if err != nil || len(got.Places) != PlacesMax || got.Places[0] != (Place{2, "name", Now}) {
		t.Errorf("got %v, %v", got, err)
	}
}

func FuzzDecode(f *testing.F) {
	whole := (&Trail{Dir: true, Origin: 7, Places: []Place{{1, "a", Moment{2, 3}}}, Heirs: []Place{{4, Moved, Now}}}).Encode()
	for n := range whole {
		f.Add(whole[:n+1])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := Decode(b); err == nil && len(b) > 0 && !bytes.Equal(got.Encode(), b) {
			t.Errorf("%x is read as %v", b, got)
		}
	})
}
