package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs"
)

// survey says what the disks of a node hold. It travels in the status of the chunk server's pod.
type survey struct {
	Master  string    `json:"master,omitempty"`  // the cluster of the master's folder
	Written time.Time `json:"written,omitzero"`  // when that master last wrote its Raft log
	Chunks  []string  `json:"chunks,omitempty"`  // the clusters of the data folders
	Trouble string    `json:"trouble,omitempty"` // a folder cannot be read, so it may be of any cluster
}

// surveyOf cannot fail: a chunk server with one broken disk must still start.
func surveyOf(masterDir string, dirs []string) (s survey) {
	master, err := readMaster(masterDir)
	if master.Cluster != 0 {
		s.Master, s.Written = master.Cluster.String(), lastWrite(filepath.Join(masterDir, "raft"))
	}
	var failed error
	s.Chunks, failed = clustersOf(dirs)
	if err = errors.Join(err, failed); err != nil {
		s.Trouble = fmt.Sprintf("%.500s", err) // the kubelet cuts a long message
	}
	return s
}

// lastWrite returns the newest time of the files in a folder; zero if it can read none.
func lastWrite(dir string) (last time.Time) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.ModTime().After(last) {
			last = info.ModTime().UTC()
		}
	}
	return last
}

// clustersOf returns the clusters that data folders have joined.
func clustersOf(dirs []string) (ids []string, err error) {
	for _, dir := range dirs {
		var folder struct{ Cluster string }
		err = errors.Join(err, readIdentity(filepath.Join(dir, "dfs.json"), &folder))
		if id := folder.Cluster; id != "" && id != dfs.ClusterID(0).String() && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// masterFolder is a part of masterdir.Identity. That package would bring the masters' store into the node plugin.
type masterFolder struct {
	Cluster dfs.ClusterID // 0: the master has joined none
	Node    dfs.NodeID
	Name    string
	Founder bool
	Founded bool
}

func readMaster(dir string) (m masterFolder, err error) {
	err = readIdentity(filepath.Join(dir, "identity"), &m)
	return m, err
}

const identityBytesMax = 4096

// readIdentity reads the JSON with which a file begins, if the file is there. The daemon checks the checksum after it.
func readIdentity(name string, into any) error {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err := json.NewDecoder(io.LimitReader(f, identityBytesMax)).Decode(into); err != nil {
		return fmt.Errorf("%s is damaged: %w", name, err)
	}
	return nil
}
