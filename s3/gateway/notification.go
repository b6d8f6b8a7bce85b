package gateway

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/s3/webhook"
)

func (g *Gateway) newSender() *webhook.Sender {
	return webhook.New(webhook.Config{
		Client: g.cfg.Client, Store: g.store, Host: g.cfg.Host, URL: g.cfg.URL, Region: g.cfg.Region, Metadata: eventMetadata, Logger: g.cfg.Logger,
		Posted: func(name string, acknowledged bool) {
			g.metrics.posts.WithLabelValues(name, map[bool]string{true: "acknowledged", false: "failed"}[acknowledged]).Inc()
		},
	})
}

// eventMetadata spells the names as MinIO does in events: those of HTTP in lower case, and the user's with capitals.
func eventMetadata(o *objects.Object, key string) map[string]string {
	h, own := headersOf(o, key)
	all := map[string]string{}
	for i, value := range h[:len(h)-1] { // the last one is no header of HTTP
		if value != nil {
			all[headerXattrs[i]] = *value
		}
	}
	for name, value := range own {
		all[http.CanonicalHeaderKey(metaPrefix+name)] = value
	}
	return all
}

func (r *request) getNotification() error {
	return r.marshal(webhook.DocumentOf(object.NotificationRules(r.bucket.entry.Settings)))
}

func (r *request) putNotification() error {
	rules, err := webhook.Parse(r.http.Request.Body())
	switch {
	case errors.Is(err, webhook.ErrMalformed):
		return refusal(http.StatusBadRequest, "MalformedXML", err.Error())
	case errors.Is(err, webhook.ErrUnbuilt):
		return refusal(http.StatusNotImplemented, "NotImplemented", err.Error())
	case err != nil:
		return invalid(err.Error())
	case len(rules) == 0:
		return r.set(object.NotificationSetting, nil)
	}
	b := r.bucket.entry
	offered, err := r.sender.Offered(r.ctx, b.Name)
	if err != nil {
		return r.failure(err)
	}
	for _, rule := range rules {
		name := rule.Webhook()
		// Clients send the old rules back with each new one. One whose webhook is gone must not block that.
		isOld := len(object.RulesFor(b.Settings, name)) > 0
		if !isOld && !slices.ContainsFunc(offered, func(w *metapb.Webhook) bool { return strings.EqualFold(w.Name, name) }) {
			return invalid(fmt.Sprintf("This bucket has no webhook %.64q. An admin can add one with 'dfs s3 webhook add NAME URL --bucket %s'.", name, b.Name))
		}
	}
	text, err := json.Marshal(rules)
	if err != nil {
		return err
	}
	defer r.sender.Wake()
	return r.set(object.NotificationSetting, text)
}
