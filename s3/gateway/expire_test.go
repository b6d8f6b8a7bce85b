package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestIdleUploadsStayWhileDeletionsAreStopped(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{UploadsIdle: time.Second})
	s.cluster.SetClocks(time.Hour, "master-1")
	s.cluster.Eventually("stopped deletions", func() error {
		if st, err := s.cluster.Status(); !strings.Contains(fmt.Sprint(st), "DELETIONS_STOPPED") {
			return fmt.Errorf("%v, %v", st, err)
		}
		return nil
	})
	must(t, errOf(s.root.Do(io.Discard, http.MethodPost, "box/k?uploads", nil)))
	gone := func() error {
		text, err := s.root.Get("box?uploads")
		if bytes.Contains(text, []byte("<Upload>")) {
			return errors.New(string(text))
		}
		return err
	}
	if time.Sleep(4 * time.Second); gone() == nil {
		t.Fatal("the upload has gone")
	}
	s.cluster.SetClocks(0, "master-1")
	s.cluster.Eventually("the end of the upload", gone)
}
