package server

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"dfs"
	"dfs/meta/integrity/autobackup"
	"dfs/meta/integrity/masterdir"
	"dfs/object"
	"dfs/proto/metapb"
)

func TestRestoreNamesWhatItOpensAgain(t *testing.T) {
	const partly = "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy></PublicAccessBlockConfiguration>"
	s := startMaster(t, func(*Config) {})
	leads(t, s)
	service, top := objectsService(s), uint64(dfs.RootIno)
	_, err := service.AddAccessKey(t.Context(), &metapb.AccessKey{Name: "ann", Id: "ann", Secret: "a-secret", Folder: top, Actor: &metapb.Actor{Cred: &metapb.Cred{}}})
	_, untrusted := service.SetKeyTrust(t.Context(), &metapb.KeyTrustRequest{Id: "ann", Rule: &metapb.TrustRule{Issuer: "kubernetes", Audience: "dfs", Subject: "job"}})
	err = cmp.Or(err, untrusted)
	for name, settings := range map[string]map[string][]byte{"open": {object.PolicySetting: []byte("{}")}, "private": nil, "partly": {"block": []byte(partly)}} {
		_, failed := service.PutBucket(t.Context(), &metapb.PutBucketRequest{Folder: top, Bucket: &metapb.Bucket{Name: name, Settings: settings}})
		err = cmp.Or(err, failed)
	}
	var b bytes.Buffer
	if _, _, failed := autobackup.Write(&b, s.node, s.cfg.Version, time.Now()); cmp.Or(err, failed) != nil {
		t.Fatal(err, failed)
	}
	c, err := masterdir.RestoreBackup(&b, masterdir.RestoreOptions{Dir: filepath.Join(t.TempDir(), "new"), Name: "master-9"})
	if got := fmt.Sprint(c.Reopened); err != nil || got != "{true [ann] [ann] [] [open] [open private] map[partly:BlockPublicAcls=false,IgnorePublicAcls=false,BlockPublicPolicy=true,RestrictPublicBuckets=false] []}" {
		t.Errorf("got %s, %v", got, err)
	}
}
