package tidy

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	fencedBlock  = regexp.MustCompile("(?s)```.*?```")
	headingLine  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN_ -]`)
)

// anchor returns the name that GitHub gives to a heading.
func anchor(heading string) string {
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// sections returns PAGE#ANCHOR for each heading of all documents.
func sections(t *testing.T) map[string]bool {
	all := map[string]bool{}
	for _, name := range documents(t) {
		for _, m := range headingLine.FindAllStringSubmatch(fencedBlock.ReplaceAllString(text(t, name), ""), -1) {
			all[name+"#"+anchor(m[1])] = true
		}
	}
	return all
}

// links returns where a document links to within the repository, from its root.
func links(t *testing.T, name string) (targets []string) {
	for _, m := range markdownLink.FindAllStringSubmatch(text(t, name), -1) {
		switch {
		case strings.HasPrefix(m[1], "#"):
			targets = append(targets, name+m[1])
		case !strings.Contains(m[1], ":"):
			targets = append(targets, path.Join(path.Dir(name), m[1]))
		}
	}
	return targets
}

func TestLinksInDocumentsLeadSomewhere(t *testing.T) {
	all := sections(t)
	for _, name := range documents(t) {
		for _, target := range links(t, name) {
			if !all[target] && !exists(target) {
				t.Errorf("%s links to %s, which is not there", name, target)
			}
		}
	}
}

// Messages, alerts, help texts, comments and scripts name a page by its path, or a section of the manual by its title.
func TestLinksOutsideDocumentsLeadSomewhere(t *testing.T) {
	all := sections(t)
	byPath, byTitle := regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`), regexp.MustCompile(`'([^'\n]+)' in the manual`)
	for _, name := range allFiles(t) {
		if strings.HasPrefix(name, "test/tidy/") {
			continue
		}
		data := text(t, name)
		for _, target := range byPath.FindAllString(data, -1) {
			if !all[target] && !exists(target) {
				t.Errorf("%s names %s, which is not there", name, target)
			}
		}
		for _, m := range byTitle.FindAllStringSubmatch(data, -1) {
			if !slices.ContainsFunc(documents(t), func(page string) bool { return inManual(page) && all[page+"#"+anchor(m[1])] }) {
				t.Errorf("%s names the section %q, which the manual lacks", name, m[1])
			}
		}
	}
}

func inManual(name string) bool {
	return strings.HasPrefix(name, "docs/manual/") || name == "docs/tutorial.md" || name == "README.md"
}

func TestIndexHasEveryPage(t *testing.T) {
	const index = "docs/README.md"
	listed := append(links(t, index), index)
	for _, name := range documents(t) {
		if strings.HasPrefix(name, "docs/") && !slices.Contains(listed, name) && !slices.Contains(listed, path.Dir(name)) {
			t.Errorf("%s does not link to %s", index, name)
		}
	}
}

// The manual describes today's product to an admin.
func TestManualNamesNoTestsAndNoOldLevels(t *testing.T) {
	test, level := regexp.MustCompile(`\b(Test|Fuzz|Benchmark)[A-Z]\w+`), regexp.MustCompile(`\b[Ll]evels? \d+`)
	for _, name := range documents(t) {
		if !inManual(name) {
			continue
		}
		if m := test.FindString(text(t, name)); m != "" {
			t.Errorf("%s names %s: that belongs in docs/internals/proofs.md", name, m)
		}
		if m := level.FindString(text(t, name)); m != "" && name != "docs/manual/upgrade.md" {
			t.Errorf("%s speaks of %s: that belongs in docs/manual/upgrade.md", name, m)
		}
	}
}
