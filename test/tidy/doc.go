// Package tidy tests the rules of this code base that a machine can check. They cover imports between packages,
// comments on exported names, banned calls, and references in documents.
package tidy
