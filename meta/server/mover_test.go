package server

import (
	"context"
	"testing"
	"time"
)

// Seed 204 of TestBadDays: the next leader waited for a session that its predecessor had only half opened.
func TestOpeningOfAMoverOutlivesItsTermForAMoment(t *testing.T) {
	s := startMaster(t, func(c *Config) {
		c.Mover = func(ctx context.Context, _ []string) (Mover, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	})
	leads(t, s)
	term, end := context.WithCancel(t.Context())
	end()
	began := time.Now()
	if _, err := s.openMover(term); err == nil || time.Since(began) < moverLinger {
		t.Errorf("it has ended after %v with %v", time.Since(began), err)
	}
}
