package tidy

import (
	"regexp"
	"strings"
	"testing"
)

// The quick list of lost files is empty while the last copy has damage that nobody has read yet.
func TestNoAdviceTrustsAnEmptyListOfLostFiles(t *testing.T) {
	unsafe := regexp.MustCompile("check --lost['`]? (lists|names|shows|finds) no")
	for _, name := range allFiles(t) {
		if (strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".md")) && unsafe.MatchString(text(t, name)) {
			t.Errorf("%s: use the condition of health.KeepOldDisk, or add --quick=false", name)
		}
	}
}
