package cli

import (
	"os"
	"regexp"
	"runtime"
	"strings"
	"unsafe"
)

var (
	// tokenInText matches a token, or most of one. A host such as dfs1-ib is none.
	tokenInText = regexp.MustCompile(`(?i)dfs1-[0-9a-z]{24,}`)
	// tokenInArgument also matches a token that a mail has broken into lines.
	tokenInArgument = regexp.MustCompile(`(?i)dfs1-[\s0-9a-z]{24,}@`)
)

// WithoutTokens replaces each token in a text by the word TOKEN.
func WithoutTokens(text string) string {
	return tokenInText.ReplaceAllString(tokenInArgument.ReplaceAllString(text, "TOKEN@"), "TOKEN")
}

// CutTokens removes each TOKEN@ from an argument.
func CutTokens(arg string) string { return tokenInArgument.ReplaceAllString(arg, "") }

// HideTokens overwrites the tokens in the command line that other users see. os.Args keeps them. Only main may call it,
// before anything else has read os.Args.
func HideTokens() {
	for i, arg := range os.Args {
		found := tokenInArgument.FindAllStringIndex(arg, -1)
		if found == nil || runtime.GOOS != "linux" {
			continue
		}
		os.Args[i] = strings.Clone(arg)
		shown := unsafe.Slice(unsafe.StringData(arg), len(arg)) // Go's arguments are the memory that the kernel shows
		for _, at := range found {
			copy(shown[at[0]:], strings.Repeat("x", at[1]-at[0]-len("@")))
		}
	}
}
