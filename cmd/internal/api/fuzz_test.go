package api

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Any body is either accepted within the size limit or refused as a bad request.
func FuzzRequestBody(f *testing.F) {
	for _, seed := range []string{"", "{}", pollBody, "{" + callerField + "}", "{" + ownSecret + "," + commandField + "}", "{}{", "\xff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		checkBody(t, text, &status.AcquireRequest{TTLMS: minTTLMS}, validateAcquire)
		checkBody(t, text, &status.WatchRequest{}, validateWatch)
		checkBody(t, text, &status.ReleaseRequest{}, validateRelease)
		checkBody(t, text, &status.WriteRequest{}, validateWrite)
		checkBody(t, text, &status.BeginRequest{}, validateBegin)
		checkBody(t, text, &status.FinishRequest{}, validateFinish)
	})
}

func checkBody[B any](t *testing.T, text []byte, body *B, validate func(*B) error) {
	t.Helper()
	err := readBody(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(text)), body, validate)
	if err == nil && len(text) > maxBodyBytes || err != nil && client.CodeOf(err) != client.CodeBadRequest {
		t.Errorf("%T of %d bytes: got %v", body, len(text), err)
	}
}
