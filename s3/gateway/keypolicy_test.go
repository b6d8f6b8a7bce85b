package gateway

import (
	"context"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"google.golang.org/grpc"

	"dfs/object/policy"
	"dfs/proto/metapb"
)

func TestPolicyLimitsItsKey(t *testing.T) {
	t.Parallel()
	s, text := newSite(t, Config{}), []byte("text")
	c := s.key(&metapb.AccessKey{Id: "backup", Policy: policy.Builtin("addonly")}, 0, ".")
	set := func(text string) error {
		return s.cluster.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			return errOf(metapb.NewObjectsClient(conn).SetKeyPolicy(ctx, &metapb.AccessKey{Id: "backup", Policy: []byte(text)}))
		})
	}
	must(t, c.Put("box/k", text), complete(c, "large", begin(t, c, "large"), "part"), c.Put("other", nil), c.Put("other/k", text))
	for _, err := range []error{c.Put("box/k", nil), c.Put("box/k", nil, "X-Amz-Copy-Source", "box/large"), complete(c, "k", begin(t, c, "k"), "part")} {
		refused(t, err, "PreconditionFailed")
	}
	for _, err := range []error{
		remove(c, "box/k"), remove(c, "box/k?versionId=null"), remove(c, "other"), c.Put("box?lifecycle", rulesOf(afterOneDay)), c.Put("other?policy", policyWith(rule("Allow", "*", "s3:*", ""))),
		c.Put("other?acl", nil, "X-Amz-Acl", "public-read-write"), c.Put("third", nil, "X-Amz-Acl", "public-read-write"),
	} {
		refused(t, err, "AccessDenied")
	}
	must(t, errOf(sdk(c).DeleteObjects(t.Context(), &s3.DeleteObjectsInput{Bucket: box, Delete: &types.Delete{Objects: []types.ObjectIdentifier{{Key: new("k")}}}})))
	has(t, c, "box/k", text)
	if reply, _, err := s.cfg.Client.Gateway().Registered(s.ctx, &metapb.RegisteredRequest{AccessKey: []byte("backup")}); err != nil || reply.AccessKey != nil {
		t.Errorf("an older gateway gets %v, %v", reply, err)
	}

	s.takeSnapshot("s")
	must(t, set(`{"Statement":[{"Effect":"Allow","Action":["admin:*"]},{"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::box/*"]},
		{"Effect":"Deny","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::box/k"}]}`), remove(c, "box/large"), c.Put("box/k", nil))
	shows(t, c, "", "Name", "box")
	shows(t, c, "box", "Key", "k")
	for _, err := range []error{
		errOf(c.Get("other/k")), errOf(c.Get("other/missing")), errOf(c.Get("box--s/k")), c.Put("box/c", nil, "X-Amz-Copy-Source", "other/k"), c.Put("third", nil),
		remove(c, "box/k"), c.Put("box?lifecycle", rulesOf(afterOneDay)),
	} {
		refused(t, err, "AccessDenied")
	}
	refused(t, set(string(policyWith(rule("Allow", "*", "s3:*", "")))), "no Principal")
	refused(t, set(`{"Statement":{"Effect":"Deny","Action":"s3:DeleteObjects","Resource":"*"}}`), "no action")
	must(t, set(`{"Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"},
		{"Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*","Condition":{"StringEquals":{"s3:ExistingObjectTag/class":"secret"}}}]}`))
	must(t, errOf(c.Get("box/k")), errOf(c.Get("other--s/k")))
	refused(t, errOf(c.Get("box--s/k")), "AccessDenied")
	must(t, set(`{"Statement":[]}`))
	refused(t, errOf(c.Get("box/k")), "AccessDenied")
	must(t, set(""), remove(c, "box/k"))
}
