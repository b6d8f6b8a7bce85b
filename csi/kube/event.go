package kube

import (
	"cmp"
	"context"
	"strings"
	"time"
)

// Event tells users about an object: 'kubectl describe' shows it.
type Event struct {
	Meta    `json:"metadata"`
	About   Reference `json:"involvedObject"`
	Type    string    `json:"type"`
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	Source  struct {
		Component string `json:"component"`
	} `json:"source"`
	First time.Time `json:"firstTimestamp"`
	Last  time.Time `json:"lastTimestamp"`
	Count int       `json:"count"`
}

const messageBytesMax = 1024

// Warn adds a warning to the events of an object. reason is one word, such as FailedAdmission.
func (c *Client) Warn(ctx context.Context, about Reference, reason, message string) error {
	now := time.Now().Truncate(time.Second)
	e := Event{About: about, Type: "Warning", Reason: reason, First: now, Last: now, Count: 1}
	e.Message = strings.ToValidUTF8(message[:min(len(message), messageBytesMax)], "")
	e.GenerateName, e.Source.Component = about.Name+".", "dfs-csi"
	return c.Create(ctx, In(cmp.Or(about.Namespace, "default"), "events"), e, nil)
}
