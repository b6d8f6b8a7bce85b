// Package browser has the files of the page on which people use buckets. The page is an ordinary S3 client: it signs each
// request with temporary credentials, so the gateway has no login and no session for it. docs/internals/s3.md explains it.
//
// The files are served as they are. scripts/browser-test checks their types, and has Chromium use them.
package browser

import (
	"cmp"
	"embed"
	"encoding/json"
	"path"
	"strings"
)

//go:embed page
var files embed.FS

// Policy is the content security policy of the files. The page runs only its own scripts, and reaches only its own origin.
// Trusted types make a browser refuse each assignment of text to innerHTML, so a name cannot become markup by a mistake either.
const Policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// Settings is what the page has to know about its gateway. Anybody may read it.
type Settings struct {
	Region string `json:"region"`
	// Endpoint is the URL of S3 for downloads and links. If it is empty, they go to the host of the page, at S3Port.
	Endpoint string `json:"endpoint"`
	S3Port   string `json:"s3Port"`
	// PagePort lets the page notice a proxy or a mapped port, behind which S3Port is probably wrong too.
	PagePort string `json:"pagePort"`
}

// contentTypes does not depend on the machine's /etc/mime.types, as package mime does.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

// File returns the file at the path of a URL. The content type is empty if there is none.
func (s Settings) File(urlPath string) (content []byte, contentType string) {
	name := cmp.Or(strings.TrimPrefix(urlPath, "/"), "index.html")
	if name == "settings.json" {
		content, _ = json.Marshal(s) // it has only strings
		return content, "application/json"
	}
	content, err := files.ReadFile("page/" + name)
	if err != nil {
		return nil, ""
	}
	return content, contentTypes[path.Ext(name)]
}
