package object

import (
	"encoding/json"
	"slices"
	"strings"
)

// NotificationSetting is the name of the setting that has the notification rules of a bucket: a list of NotificationRule, as JSON.
const NotificationSetting = "notification"

// Origin is the request by which a gateway has published an object. Only notifications tell them apart: a receiver that copies
// an object onto itself must be able to leave that event out, or it would loop. The numbers are part of the log's format.
type Origin uint8

// The values of Origin.
const (
	ByPut Origin = iota // also all that mounts and older gateways write
	ByForm
	ByCopy
	ByParts
)

// NotificationRule sends some events of a bucket to a webhook.
type NotificationRule struct {
	ID     string   `json:"id,omitempty"`
	ARN    string   `json:"arn"`
	Events []string `json:"events"` // such as "s3:ObjectCreated:*"
	Prefix string   `json:"prefix,omitempty"`
	Suffix string   `json:"suffix,omitempty"`
}

// NotificationRules returns the rules among the settings of a bucket; none if it cannot read them.
func NotificationRules(settings map[string][]byte) (rules []NotificationRule) {
	if json.Unmarshal(settings[NotificationSetting], &rules) != nil {
		return nil
	}
	return rules
}

// WebhookARN returns the ARN by which rules name a webhook. It has MinIO's form, so that scripts for MinIO keep working.
func WebhookARN(name string) string { return "arn:minio:sqs::" + name + ":webhook" }

// Webhook returns the name in the rule's ARN, whatever its partition and region are; empty if that is no ARN of a webhook.
func (r *NotificationRule) Webhook() string {
	f := strings.Split(r.ARN, ":")
	if len(f) != 6 || !strings.EqualFold(f[0]+":"+f[2]+":"+f[5], "arn:sqs:webhook") {
		return ""
	}
	return f[4]
}

// RulesFor returns the rules of a bucket that name a webhook, in any case.
func RulesFor(settings map[string][]byte, webhook string) []NotificationRule {
	return slices.DeleteFunc(NotificationRules(settings), func(r NotificationRule) bool { return !strings.EqualFold(r.Webhook(), webhook) })
}
