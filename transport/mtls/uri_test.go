package mtls

import (
	"net/url"
	"strings"
	"testing"
)

func TestInvalidIdentitiesAreRejected(t *testing.T) {
	for _, text := range []string{
		"", "a", "dmutex:c/member/a", "dmutex:///member/a", "http://c/member/a", "dmutex://c", "dmutex://c/", "dmutex://c/member",
		"dmutex://c/member/", "dmutex://c/client/", "dmutex://c/root/a", "dmutex://c/member/a/b", "dmutex://c//member/a",
		"dmutex://c/member/a?x=1", "dmutex://c/member/a?", "dmutex://c/member/a#x", "dmutex://u@c/member/a", "dmutex://c:1/member/a",
		"dmutex://c/member/%zz", "dmutex://c/Member/a",
		"dmutex://.c/member/a", "dmutex://c./member/a", "dmutex://c..d/member/a", "dmutex://c%20d/member/a",
		"dmutex://" + strings.Repeat("c", 65) + "/member/a",
	} {
		u, err := url.Parse(text)
		if err != nil {
			continue
		}
		if id, err := fromURI(u); err == nil {
			t.Errorf("%q was read as %+v, want an error", text, id)
		}
	}
	for _, id := range []Identity{
		{},
		{Cluster: "a b", Role: RoleMember, Name: "a"},
		{Cluster: "ä", Role: RoleMember, Name: "a"},
		{Cluster: "c", Name: "a"},
		{Cluster: "c", Role: RoleMember},
	} {
		if u, err := id.URI(); err == nil {
			t.Errorf("%+v became %q, want an error", id, u)
		}
	}
}
