package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// checkText refuses a text that is no JSON, or has a name twice in one object. A decoder would keep only the last value,
// and so drop a condition or a denied resource.
func checkText(text []byte) error {
	inLine := func(offset int64, err error) error {
		return fmt.Errorf("line %d: %w", 1+bytes.Count(text[:max(offset-1, 0)], []byte("\n")), err)
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return errors.New("the policy is empty")
	}
	if syntax, is := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); is {
		return inLine(syntax.Offset, syntax)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if err := checkNames(d); err != nil {
		return inLine(d.InputOffset(), err)
	}
	return nil
}

// checkNames reads one value.
func checkNames(d *json.Decoder) error {
	first, err := d.Token()
	if _, opens := first.(json.Delim); !opens {
		return err
	}
	for seen := map[string]bool{}; d.More(); {
		if first == json.Delim('{') {
			token, err := d.Token()
			if err != nil {
				return err
			}
			name, tag, _ := strings.Cut(fmt.Sprint(token), "/")
			if name = strings.ToUpper(name) + "/" + tag; seen[name] { // case counts only in the key of a tag
				return fmt.Errorf("%.64q is there twice: write it once, with all its values", token)
			}
			seen[name] = true
		}
		if err := checkNames(d); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}
