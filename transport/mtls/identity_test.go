package mtls_test

import (
	"strings"
	"testing"

	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

func TestAnyNameSurvivesInACertificate(t *testing.T) {
	ca := testca.New(t)
	for _, name := range []string{
		"a", "db-1.example.com:7970", "a/b", "a b", "ä🚀", "..", "%2F", "a?b#c", `"'<>\`, "member", strings.Repeat("x", 128), "\u202e",
	} {
		for _, role := range []mtls.Role{mtls.RoleMember, mtls.RoleClient} {
			want := mtls.Identity{Cluster: "prod_1.example-x", Role: role, Name: name}
			if got := ca.Credentials(ca.Issue(want)).Identity(); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	}
	want := mtls.Identity{Cluster: "c", Role: mtls.RoleClient}
	if got := ca.Credentials(ca.Issue(want)).Identity(); got != want || got.String() != "dmutex://c/client" {
		t.Errorf("got %s, want %s", got, want)
	}
}
