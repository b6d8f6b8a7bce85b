package object

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"dfs"
)

// Standard is the storage class of objects that no lifecycle rule has moved.
const Standard = "STANDARD"

// StorageClassesSetting has the cluster's StorageClasses.
const StorageClassesSetting = "storage-classes"

// StorageClasses has the policy that an admin has given each storage class of S3, by name.
type StorageClasses map[string]dfs.Layout

// StorageClassesOf reads the setting. m may be nil.
func StorageClassesOf(m *dfs.ClusterMap) StorageClasses {
	classes := StorageClasses{}
	if m == nil {
		return classes
	}
	for word := range strings.FieldsSeq(m.Settings[StorageClassesSetting]) {
		name, number, _ := strings.Cut(word, "=")
		if n, err := strconv.ParseUint(number, 10, 16); err == nil {
			classes[name] = dfs.Layout(n)
		}
	}
	return classes
}

// String returns the value of the setting.
func (classes StorageClasses) String() string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(classes)) {
		words = append(words, fmt.Sprintf("%s=%d", name, classes[name]))
	}
	return strings.Join(words, " ")
}

// NamedIn returns the layouts to which a bucket's LifecycleSetting moves objects. A gateway has written that XML, in one form.
func (classes StorageClasses) NamedIn(rules []byte) (layouts []dfs.Layout) {
	for name, l := range classes {
		if strings.Contains(string(rules), "<StorageClass>"+name+"</") {
			layouts = append(layouts, l)
		}
	}
	return layouts
}
