package server

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// Any body is either accepted within the size limit or refused as a bad request.
func FuzzRequestBody(f *testing.F) {
	for _, seed := range []string{"", "{}", pollBody, "{" + callerField + "}", "{" + ownSecret + "," + commandField + "}", "{}{", "\xff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		checkBody(t, text, &wire.AcquireRequest{TTLMS: minTTLMS}, validateAcquire)
		checkBody(t, text, &wire.WatchRequest{}, validateWatch)
		checkBody(t, text, &wire.ReleaseRequest{}, validateRelease)
		checkBody(t, text, &wire.WriteRequest{}, validateWrite)
		checkBody(t, text, &wire.BeginRequest{}, validateBegin)
		checkBody(t, text, &wire.FinishRequest{}, validateFinish)
	})
}

func checkBody[B any](t *testing.T, text []byte, body *B, validate func(*B) error) {
	t.Helper()
	err := readBody(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(text)), maxBodyBytes, body, validate)
	if err == nil && len(text) > maxBodyBytes || err != nil && status.CodeOf(err) != status.CodeBadRequest {
		t.Errorf("%T of %d bytes: got %v", body, len(text), err)
	}
}
