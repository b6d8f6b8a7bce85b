package gateway

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3err"
)

// This file reads ACLs from requests, and writes them into answers.

const grantsMax = 100

var groupURIs = map[string]string{
	allUsers: "http://acs.amazonaws.com/groups/global/AllUsers",
	allKeys:  "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
}

var (
	permissions  = []auth.Permission{read, write, readACL, writeACL, fullControl}
	grantHeaders = []string{"X-Amz-Grant-Read", "X-Amz-Grant-Write", "X-Amz-Grant-Read-Acp", "X-Amz-Grant-Write-Acp", "X-Amz-Grant-Full-Control"} // in that order
)

// namedGrant is a grant as a client names it.
type namedGrant struct {
	Grantee    struct{ ID, URI, EmailAddress string }
	Permission auth.Permission
}

// requestedACL reads the ACL of a request: a word, headers with grants, or a document.
func (r *request) requestedACL(b *bucket, owner string) (a acl, err error) {
	word, named := r.header("X-Amz-Acl"), r.grantsInHeaders()
	inHeaders, inBody := word != "" || len(named) > 0, r.asks("acl") && len(r.http.Request.Body()) > 0
	switch a.Owner = owner; {
	case word != "" && len(named) > 0:
		err = apiError(s3err.ErrBothCannedAndHeaderGrants)
	case inBody && inHeaders:
		err = apiError(s3err.ErrUnexpectedContent)
	case inBody:
		named, err = grantsInDocument(r.http.Request.Body(), owner)
	case !inHeaders && r.asks("acl"):
		err = apiError(s3err.ErrMissingSecurityHeader)
	case len(named) == 0:
		a.Grantees, err = grantsOfWord(word, owner, b.ownerID())
	}
	if len(named) > grantsMax {
		err = apiError(s3err.ErrMalformedACL)
	}
	for i := 0; i < len(named) && err == nil; i++ {
		var g grant
		if g, err = named[i].grant(); g.Type == types.TypeCanonicalUser && g.Access != owner && g.Access != b.ownerID() {
			err = r.checkKeys("InvalidArgument", g.Access)
		}
		a.Grantees = append(a.Grantees, g)
	}
	if err == nil && a.isPublic() && b.block().BlockPublicAcls {
		err = denied("The public access block of the bucket allows no public ACL.")
	}
	return a, err
}

func grantsOfWord(word, owner, bucketOwner string) ([]grant, error) {
	list := privateTo(owner).Grantees
	switch word {
	case "", "private":
		return list, nil
	case "public-read":
		return append(list, toGroup(allUsers, read)), nil
	case "public-read-write":
		return append(list, toGroup(allUsers, read), toGroup(allUsers, write)), nil
	case "authenticated-read":
		return append(list, toGroup(allKeys, read)), nil
	case "bucket-owner-read":
		return append(list, toKey(bucketOwner, read)), nil
	case "bucket-owner-full-control":
		return slices.Compact(append(list, toKey(bucketOwner, fullControl))), nil
	}
	return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgCannedAcl, word)
}

func (r *request) grantsInHeaders() (list []namedGrant) {
	for i, name := range grantHeaders {
		for grantee := range strings.FieldsFuncSeq(r.header(name), func(c rune) bool { return c == ',' || c == ' ' }) {
			g := namedGrant{Permission: permissions[i]}
			switch kind, value, _ := strings.Cut(strings.ReplaceAll(grantee, `"`, ""), "="); strings.ToLower(kind) {
			case "id":
				g.Grantee.ID = value
			case "uri":
				g.Grantee.URI = value
			case "emailaddress":
				g.Grantee.EmailAddress = value
			default:
				g.Grantee.ID = grantee
			}
			list = append(list, g)
		}
	}
	return list
}

func grantsInDocument(text []byte, owner string) ([]namedGrant, error) {
	var doc struct {
		XMLName xml.Name     `xml:"AccessControlPolicy"`
		Owner   string       `xml:"Owner>ID"`
		Grants  []namedGrant `xml:"AccessControlList>Grant"`
	}
	switch {
	case xml.Unmarshal(text, &doc) != nil || doc.Owner == "":
		return nil, apiError(s3err.ErrMalformedACL)
	case doc.Owner != owner:
		return nil, invalid("An ACL cannot change the owner, which is " + owner + ".")
	}
	return doc.Grants, nil
}

func (g *namedGrant) grant() (grant, error) {
	switch who := g.Grantee; {
	case !slices.Contains(permissions, g.Permission) || cmp.Or(who.ID, who.URI, who.EmailAddress) == "":
		return grant{}, apiError(s3err.ErrMalformedACL)
	case who.ID != "":
		return toKey(who.ID, g.Permission), nil
	case who.URI == "":
		return grant{}, refusal(http.StatusBadRequest, "UnresolvableGrantByEmailAddress", "Keys have no mail addresses: name the id of a key.")
	}
	for group, uri := range groupURIs {
		if uri == g.Grantee.URI {
			return toGroup(group, g.Permission), nil
		}
	}
	return grant{}, invalid("The only groups are AllUsers and AuthenticatedUsers.")
}

// document has the groups first, because they open most.
func (a acl) document() []byte {
	d := newDocument("AccessControlPolicy", 1024)
	d.user("Owner", a.Owner)
	d.open("AccessControlList")
	for _, kind := range []types.Type{types.TypeGroup, types.TypeCanonicalUser} {
		for _, g := range a.Grantees {
			if g.Type != kind {
				continue
			}
			d.open("Grant")
			if d.open(`Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="` + string(kind) + `"`); kind == types.TypeGroup {
				d.text("URI", groupURIs[g.Access])
			} else {
				d.text("ID", g.Access)
				d.text("DisplayName", g.Access)
			}
			d.close("Grantee")
			d.text("Permission", string(g.Permission))
			d.close("Grant")
		}
	}
	d.close("AccessControlList")
	return d.end()
}
