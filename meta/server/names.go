package server

import (
	"strings"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
