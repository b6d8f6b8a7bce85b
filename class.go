package dfs

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Class is a kind of chunk servers, such as those with hard disks. A chunk lives on the servers of one class.
// Servers and policies that name none have class 0.
type Class uint8

// Bounds of classes. All names fit in one setting.
const (
	ClassesMax   = 16
	ClassNameMax = 15 // bytes
)

// DefaultClass always means class 0, also after that has got a name of its own.
const DefaultClass = "default"

// ClassesSetting has the names of the classes, with spaces between them.
const ClassesSetting = "classes"

// Class returns the class of servers that keep the layout's chunks.
func (l Layout) Class() Class { return Class(l >> 8 % ClassesMax) }

// On returns the layout on another class of servers.
func (l Layout) On(c Class) Layout { return l&^((ClassesMax-1)<<8) | Layout(c)<<8 }

// Classes has the names of a cluster's classes, by number. It is empty while the cluster has named none.
type Classes []string

// Classes returns the names of the classes. m may be nil.
func (m *ClusterMap) Classes() Classes {
	if m == nil {
		return nil
	}
	return strings.Fields(m.Settings[ClassesSetting])
}

// ClassName returns a name for a class in its stored form, or why it is none.
func ClassName(text string) (string, error) {
	name := strings.ToLower(strings.TrimSpace(text))
	if name == "" || len(name) > ClassNameMax || name[0] < 'a' || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") != "" {
		return "", fmt.Errorf("class %.64q: want a letter and at most %d more letters and digits, for example hdd", text, ClassNameMax-1)
	}
	return name, nil
}

// Name returns the name of a class, or else its number.
func (names Classes) Name(c Class) string {
	switch {
	case int(c) < len(names):
		return names[c]
	case c == 0:
		return DefaultClass
	}
	return strconv.Itoa(int(c))
}

// Find is the reverse of Name.
func (names Classes) Find(name string) (Class, error) {
	name = strings.ToLower(strings.TrimSpace(name))
	for c := range Class(ClassesMax) {
		if name == names.Name(c) || name == DefaultClass {
			return c, nil
		}
	}
	return 0, fmt.Errorf("no class of chunk servers is named %.64q: see 'dfs class list'", name)
}

// With returns the names after a class has got one. That class exists, or is the next one.
func (names Classes) With(c Class, name string) Classes {
	names = slices.Clone(names)
	for len(names) <= int(c) {
		names = append(names, DefaultClass)
	}
	names[c] = name
	return names
}

// Policy returns a layout as people write it, such as "ec=4+2,on=hdd".
func (names Classes) Policy(l Layout) string {
	text := fmt.Sprintf("ec=%d+%d", l.Data(), l.Parity())
	if l.Data() == 1 {
		text = fmt.Sprintf("copies=%d", l.Width())
	}
	if name := names.Name(l.Class()); name != DefaultClass {
		text += ",on=" + name
	}
	return text
}

// ParsePolicy is the reverse of Policy.
func (names Classes) ParsePolicy(text string) (Layout, error) {
	l, name, err := CutPolicy(text)
	if err != nil {
		return 0, err
	}
	c, err := names.Find(name)
	if err != nil {
		return 0, err
	}
	return l.On(c), nil
}

// CutPolicy reads a policy without a cluster. It returns the layout on class 0, and the name of the class.
func CutPolicy(text string) (l Layout, class string, err error) {
	first, rest, more := strings.Cut(text, ",")
	if l, err = parseCode(first); err != nil || !more {
		return l, DefaultClass, err
	}
	if key, class, ok := strings.Cut(rest, "="); ok && strings.EqualFold(strings.TrimSpace(key), "on") {
		return l, class, nil
	}
	return 0, "", fmt.Errorf("policy %q: want on=CLASS after the comma, for example ec=4+2,on=hdd", text)
}
