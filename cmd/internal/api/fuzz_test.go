package api

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/treequorum/dmutex/dmutex/client"
)

// Any body is either accepted within the size limit or refused as a bad request.
func FuzzRequestBody(f *testing.F) {
	for _, seed := range []string{"", "{}", pollBody, "{" + callerField + "}", "{" + ownSecret + "," + commandField + "}", "{}{", "\xff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, body := range []requestBody{&acquireRequest{TTLMS: minTTLMS}, &watchRequest{}, &releaseRequest{}, &writeRequest{}, &doneRequest{}} {
			err := readBody(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(text)), body)
			if err == nil && len(text) > maxBodyBytes || err != nil && client.CodeOf(err) != client.CodeBadRequest {
				t.Errorf("%T of %d bytes: got %v", body, len(text), err)
			}
		}
	})
}
