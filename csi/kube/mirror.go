package kube

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"dfs/internal/wait"
)

const (
	pageObjects = 500
	watchFor    = 5 * time.Minute
	retryFirst  = 200 * time.Millisecond
	retryMax    = 15 * time.Second
)

// Object is a pointer to one of the types of this package.
type Object interface{ Metadata() *Meta }

// Mirror keeps a copy of a collection.
type Mirror[T Object] struct {
	Client  *Client
	Path    string
	Keep    func(T) bool // says which objects the mirror needs
	Labels  bool         // it keeps labels and annotations too
	Changed wait.Kick    // the mirror wakes it after each change
	Logger  *slog.Logger

	mu      sync.Mutex
	objects map[string]T // +checklocks:mu — nil before the first list
}

// All returns the objects by their keys, or nil before the mirror has them all. The caller must change no object.
func (m *Mirror[T]) All() map[string]T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.objects)
}

// Run follows the collection until ctx ends. While Kubernetes does not answer, the copy stays as it is.
func (m *Mirror[T]) Run(ctx context.Context) {
	version := ""
	for pause := time.Duration(0); wait.For(ctx, pause); {
		var err error
		if version == "" {
			version, err = m.list(ctx)
		}
		if err == nil {
			version, err = m.watch(ctx, version)
		}
		switch {
		case err == nil:
			pause = retryFirst
		case hasCode(err, http.StatusGone): // the API server has forgotten that version
			version, pause = "", retryFirst
		case ctx.Err() == nil:
			m.Logger.Warn("cannot follow Kubernetes; trying again", "path", m.Path, "err", err)
			version, pause = "", min(max(2*pause, retryFirst), retryMax)
		}
	}
}

// list replaces the copy, and returns its version.
func (m *Mirror[T]) list(ctx context.Context) (string, error) {
	objects := map[string]T{}
	for query := (url.Values{"limit": {strconv.Itoa(pageObjects)}}); ; {
		var page struct {
			Meta struct {
				ResourceVersion string `json:"resourceVersion"`
				Continue        string `json:"continue"`
			} `json:"metadata"`
			Items []T `json:"items"`
		}
		if err := m.Client.Get(ctx, m.Path+"?"+query.Encode(), &page); err != nil {
			return "", err
		}
		for _, o := range page.Items {
			if m.Keep(o) {
				objects[o.Metadata().Key()] = m.slim(o)
			}
		}
		if query.Set("continue", page.Meta.Continue); page.Meta.Continue != "" {
			continue
		}
		m.mu.Lock()
		m.objects = objects
		m.mu.Unlock()
		m.Changed.Wake()
		return page.Meta.ResourceVersion, nil
	}
}

// watch applies the changes after a version, and returns the version that it has reached.
func (m *Mirror[T]) watch(ctx context.Context, version string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, watchFor+callTimeout)
	defer cancel()
	query := url.Values{
		"watch": {"true"}, "resourceVersion": {version}, "allowWatchBookmarks": {"true"},
		"timeoutSeconds": {strconv.Itoa(int(watchFor.Seconds()))},
	}
	body, err := m.Client.open(ctx, http.MethodGet, m.Path+"?"+query.Encode(), nil)
	if err != nil {
		return "", err
	}
	defer body.Close()
	for events := json.NewDecoder(body); ; {
		var event struct {
			Type   string          `json:"type"`
			Object json.RawMessage `json:"object"`
		}
		if err := events.Decode(&event); errors.Is(err, io.EOF) {
			return version, nil
		} else if err != nil {
			return "", err
		}
		if event.Type == "ERROR" {
			refusal := &Refusal{}
			return "", errors.Join(json.Unmarshal(event.Object, refusal), refusal)
		}
		var o T
		if err := json.Unmarshal(event.Object, &o); err != nil {
			return "", err
		}
		if version = o.Metadata().ResourceVersion; event.Type != "BOOKMARK" {
			m.apply(o, event.Type != "DELETED" && m.Keep(o))
		}
	}
}

func (m *Mirror[T]) apply(o T, keep bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := o.Metadata().Key()
	_, had := m.objects[key]
	switch {
	case keep:
		m.objects[key] = m.slim(o)
	case had:
		delete(m.objects, key)
	default:
		return
	}
	m.Changed.Wake()
}

// slim drops what can take kilobytes in each object.
func (m *Mirror[T]) slim(o T) T {
	if !m.Labels {
		o.Metadata().Labels, o.Metadata().Annotations = nil, nil
	}
	return o
}
