package object

import (
	"errors"
	"regexp"
	"strings"
)

// What an access key may be. A signature names the id between commas and slashes.
var (
	idForm     = regexp.MustCompile(`^[\w.@+-]+$`)
	secretForm = regexp.MustCompile(`^[ -~]+$`)
)

// CheckAccessKey refuses an id or a secret that no key can have.
func CheckAccessKey(id, secret string) error {
	switch {
	case len(id) < 3 || len(id) > 128 || !idForm.MatchString(id) || strings.HasPrefix(id, "ASIA"):
		return errors.New("the id of a key has 3 to 128 letters, digits and _.@+-, and does not begin with ASIA, as temporary ones do")
	case len(secret) < 8 || len(secret) > 128 || !secretForm.MatchString(secret):
		return errors.New("a secret has 8 to 128 printable characters of ASCII")
	}
	return nil
}
