package nameslog

import (
	"testing"
	"time"
)

func TestFullLogStillTakesFolders(t *testing.T) {
	log := &Log{Mem: make([]byte, Bytes)}
	var files, folders int
	for log.Add(1, time.Second, 1, "a-file-name.c", false) {
		files++
	}
	for log.Add(1, time.Second, 1, "folder", true) {
		folders++
	}
	if got := len(log.All(1)[1]); files < 100_000 || folders < 20_000 || got != files+folders {
		t.Errorf("%d files and %d folders were taken, and the next process finds %d names", files, folders, got)
	}
}
