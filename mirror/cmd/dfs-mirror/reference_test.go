package main

import (
	"testing"

	"dfs/test/reference"
)

func TestReferenceOfTheProgram(t *testing.T) {
	reference.Program(t, newCommand(), map[string]string{"host": "the host name"})
}
