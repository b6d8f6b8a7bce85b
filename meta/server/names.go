package server

import (
	"slices"
	"strings"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
)

// checkNames refuses the texts of a daemon that could forge a line of the status, of a log or of a hook's report.
func checkNames(texts ...string) error {
	for _, text := range texts {
		if strings.ContainsFunc(text, unicode.IsControl) {
			return status.Errorf(codes.InvalidArgument, "%.100q has a line break or another control character: choose another name", text)
		}
	}
	return nil
}

// indexByName finds the entry with a name: in that case, or else the only one in any case. It returns -1 if there is none.
func indexByName[T any](list []T, name string, nameOf func(T) string) int {
	if i := slices.IndexFunc(list, func(x T) bool { return nameOf(x) == name }); i >= 0 {
		return i
	}
	alike := func(x T) bool { return strings.EqualFold(nameOf(x), name) }
	i := slices.IndexFunc(list, alike)
	if i >= 0 && slices.ContainsFunc(list[i+1:], alike) {
		return -1
	}
	return i
}

// usedName returns the name of a server; empty if it was removed.
func usedName(x dfs.Server) string {
	if x.State == dfs.ServerGone {
		return ""
	}
	return x.Name
}
