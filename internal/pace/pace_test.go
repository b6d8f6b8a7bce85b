package pace

import (
	"testing"
	"time"

	"dfs/internal/virtualtime"
)

func TestWorkOfAnySizeKeepsToAChangingRate(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var l Limiter
		for _, x := range []struct{ piece, rate int }{{512, 1 << 20}, {8 << 20, 1 << 20}, {64 << 10, 16 << 20}} {
			began := time.Now()
			for done := 0; done < 16*x.rate; done += x.piece {
				if err := l.Wait(t.Context(), time.Now(), x.piece, int64(x.rate)); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(began); (took - 16*time.Second).Abs() > time.Second/10 {
				t.Errorf("%+v: the work of 16 s took %v", x, took)
			}
		}
	})
}
