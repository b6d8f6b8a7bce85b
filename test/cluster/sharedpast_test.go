package cluster

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs"
	metaserver "dfs/meta/server"
	"dfs/proto/adminpb"
)

func TestLimitedMountRestoresNoEarlierTrash(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Masters: 1, ChunkServers: 3, Security: metaserver.SecurityRequired})
	a := user{t, "A", c.Client()}
	c.setTrash(dfs.RootIno, time.Hour)
	dir := a.mkdir(dfs.RootIno, "dir")
	a.writeFile("/dir/secret", []byte("secret"))
	a.writeFile("/dir/own", []byte("own"))
	a.unlink(dir, "secret")
	tenant, err := c.dialAs(c.keysFor(dir))
	a.ok("dial", err)
	defer tenant.Close()
	a.unlink(dir, "own")
	question, err := proto.Marshal(&adminpb.Question{About: &adminpb.Question_Untrash{Untrash: &adminpb.UntrashRequest{}}})
	a.ok("restore", errors.Join(err, errorOf(tenant.Ask(t.Context(), root, dir, question))))
	a.lists(dir, "own")
}
