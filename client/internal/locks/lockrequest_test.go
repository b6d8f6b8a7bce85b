package locks

import (
	"context"
	"errors"
	"testing"
)

func TestLockRequestIsAnsweredOrCancelled(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	request := func() *lockRequest { return &lockRequest{answered: make(chan struct{})} }

	r := request()
	if !r.answer(7, nil) {
		t.Error("the answer comes too late although the caller waits")
	}
	if token, err := r.wait(t.Context()); token != 7 || err != nil {
		t.Errorf("token %d, %v; want 7", token, err)
	}
	if token, err := r.wait(over); token != 7 || err != nil {
		t.Errorf("with a context that has ended: token %d, %v; want 7", token, err)
	}

	r = request()
	if _, err := r.wait(over); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
	if r.answer(7, nil) {
		t.Error("the caller has the answer although it has cancelled the request")
	}
}
