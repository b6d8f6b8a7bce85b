package main

import (
	"testing"

	"dfs/auth"
	"dfs/cmd/dfs/internal/command"
	"dfs/proto/adminpb"
	"dfs/proto/authpb"
)

func TestCertificateEndsWithItsAuthority(t *testing.T) {
	for authority, want := range map[string]bool{"old": true, "new": false, "": false} {
		if got := hasEnded(&authpb.Certificate{Authority: authority}, []string{"new"}); got != want {
			t.Errorf("%q: got %v", authority, got)
		}
	}
}

func TestDoctorAsksOnlyWhatItMay(t *testing.T) {
	as := func(role auth.Role) *global {
		return &global{command.Env{Used: auth.NewRing(&auth.Keys{Identity: auth.Identity{Role: role}})}}
	}
	status, list := adminpb.Admin_Status_FullMethodName, authpb.Auth_List_FullMethodName
	if !as(auth.Mount).LacksRole(status) || !as(auth.Chunk).LacksRole(list) || as(auth.Chunk).LacksRole(status) || as(auth.Admin).LacksRole(list) || new(global).LacksRole(list) {
		t.Error("the roles differ from those that the masters want")
	}
}
