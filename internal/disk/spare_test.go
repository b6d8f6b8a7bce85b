package disk

import (
	"errors"
	"testing"
)

func TestSpareReplacesAnEmptiedFile(t *testing.T) {
	fs := NewMem()
	anyText := func(b []byte) (*string, error) { return new(string(b)), nil }
	for _, want := range []string{"keys", ""} {
		if err := errors.Join(WriteSpared(fs, "f", []byte(want)), WriteFile(fs, "f", nil)); err != nil {
			t.Fatal(err)
		}
		if got, err := MendSpared(fs, "f", anyText); err != nil || *got != want {
			t.Fatalf("%q is not loaded: %v", want, err)
		}
		for _, name := range []string{"f", "f" + SpareSuffix} {
			if b, err := ReadFile(fs, name, 100); err != nil || string(b) != want {
				t.Errorf("%s has %q, want %q: %v", name, b, want, err)
			}
		}
	}
}
