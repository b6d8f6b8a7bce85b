package share

import (
	"fmt"
	"slices"
	"testing"
)

func TestSharesCoverEachMemberOnce(t *testing.T) {
	const n, members = 3, 7
	run := func(runs []int) {
		for i := range runs {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				OneIn(t, n, i)
				runs[i]++
			})
		}
	}
	shared, all := make([]int, members), make([]int, members)
	for commit := range n {
		t.Setenv(Variable, fmt.Sprint(100+commit))
		run(shared)
	}
	t.Setenv(Variable, "")
	run(all)
	if once := slices.Repeat([]int{1}, members); !slices.Equal(shared, once) || !slices.Equal(all, once) {
		t.Errorf("the members ran %v times in all shares, and %v times without one", shared, all)
	}
}
