package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"dfs"
	"dfs/auth"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

type master struct {
	daemon
	dir, policy, path string
	s3                bool
	identity          string // the name that the cluster knows it by
}

func (m *master) run(ctx context.Context, more []string) error {
	if err := m.check(m.dir); err != nil {
		return err
	}
	folder, err := readMaster(m.dir)
	if err != nil {
		return err
	}
	m.identity, m.keyFiles = cmp.Or(folder.Name, m.node), []string{filepath.Join(m.dir, "admin.pem")}
	var variable string
	args := []string{"--name", m.identity, "--dir", m.dir}
	err = m.until(ctx, "a cluster to join", func(ctx context.Context) error {
		founds, token, err := m.entry(ctx, folder, m.masterAnswers)
		if variable = "DFS_JOIN=" + m.join(token); founds {
			variable, args = "DFS_JOIN=", append(args, "--bootstrap", "--secure")
		}
		return err
	})
	if err != nil {
		return err
	}
	return m.start(ctx, append(args, more...), variable, m.tend)
}

// entry says whether the master makes the cluster, or with which token it joins. A member needs none.
func (m *master) entry(ctx context.Context, folder masterFolder, answers func(context.Context) bool) (founds bool, _ *auth.Token, _ error) {
	member := folder.Cluster != 0
	if member && (!folder.Founder || folder.Founded) {
		return false, nil, nil
	}
	bounded, cancel := context.WithTimeout(ctx, kubernetesTimeout)
	defer cancel()
	record, err := m.secret(bounded, recordSecret)
	chosen := err == nil && len(record.Data[idKey]) == 0 && string(record.Data[founderKey]) == m.node
	switch {
	case member:
		return chosen, nil, nil // with this folder, --bootstrap only completes the founding
	case err != nil:
		return false, nil, err
	case chosen && answers(ctx):
		return false, nil, errors.New("another master runs, so this one makes no cluster")
	case chosen:
		return true, nil, nil
	case len(record.Data[idKey]) == 0:
		return false, nil, fmt.Errorf("there is none yet; the log of the Job %s-found says more", m.name)
	}
	token, err := m.token(ctx, "master")
	if err == nil && token.Cluster.String() != string(record.Data[idKey]) {
		err = errors.New("the token is of another cluster")
	}
	return false, token, err
}

const tendEvery = 30 * time.Second

// tend has the leader write the Secrets that are missing.
func (m *master) tend(ctx context.Context) {
	for more := true; more; more = wait.For(ctx, tendEvery) {
		_ = m.until(ctx, "the Secrets", m.writeSecrets) // it fails only when ctx ends
	}
}

func (m *master) writeSecrets(ctx context.Context) error {
	var status *adminpb.StatusReply
	err := m.ask(ctx, func(ctx context.Context, leader adminpb.AdminClient) (err error) {
		status, err = leader.Status(ctx, &adminpb.StatusRequest{})
		return err
	})
	if err != nil || status.Leader != m.identity {
		return err
	}
	// The id comes before any token. So nobody has joined a founder that loses its disk and makes a cluster again.
	id := dfs.ClusterID(status.Cluster)
	record, err := m.secret(ctx, recordSecret)
	if err != nil {
		return err
	}
	if noted := string(record.Data[idKey]); noted == "" {
		err = m.set(ctx, record, idKey, id.String())
	} else if noted != id.String() {
		err = fmt.Errorf("the Secret %s names cluster %s, but the masters are of %s: delete it if they are the right ones", record.Name, noted, id)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(m.writeToken(ctx, id, "master"), m.writeToken(ctx, id, "chunk")); err != nil {
		return err
	}
	// The policy needs the chunk servers, and the folder of the volumes inherits it.
	if m.policy != "" && m.policy != string(record.Data[policyKey]) {
		if _, err := m.admin(ctx, "policy", "set", "--root", "/", m.policy); err != nil {
			return err
		}
		if err := m.set(ctx, record, policyKey, m.policy); err != nil {
			return err
		}
	}
	if err := m.writeToken(ctx, id, "csi", "--path", m.path); err != nil || !m.s3 {
		return err
	}
	return m.writeToken(ctx, id, "s3")
}

// tokenValid is as long as the masters allow, because a new node may come at any time.
const tokenValid = "87600h"

func (m *master) writeToken(ctx context.Context, id dfs.ClusterID, role string, more ...string) error {
	s, err := m.secret(ctx, tokenSecret(role))
	if err != nil {
		return err
	}
	if have, err := tokenIn(s); err == nil && have.Cluster == id {
		return nil
	}
	printed, err := m.admin(ctx, append([]string{"auth", "token", "--role", role, "--for", tokenValid}, more...)...)
	if err != nil {
		return err
	}
	token, _, err := auth.CutToken(printed)
	if err != nil || token == nil {
		return fmt.Errorf("dfs auth token has printed no token for the role %s", role)
	}
	return m.set(ctx, s, tokenKey, m.join(token))
}

// admin runs the dfs command, and returns what it prints. In the master's pod, that finds the admin's certificate.
func (m *master) admin(ctx context.Context, args ...string) (string, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "dfs", append(args, "--masters", m.join(nil))...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("dfs %s: %s", strings.Join(args, " "), cmp.Or(strings.TrimSpace(said.String()), err.Error()))
	}
	return strings.TrimSpace(string(out)), nil
}
