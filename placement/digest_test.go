package placement

import "testing"

// Masters and chunk servers of different versions compare digests.
func TestDigestNeverChanges(t *testing.T) {
	var d Digest
	d.Add(2)
	d.Add(1)
	if d.Remove(2); d != 0xb456bcfc34c2cb2c {
		t.Errorf("%#x", d)
	}
}
