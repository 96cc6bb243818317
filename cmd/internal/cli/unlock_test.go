package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestUnlockAllReportsHoldersThatTheListOmitted(t *testing.T) {
	reader := func(request string, since time.Duration) status.Holder {
		return status.Holder{Caller: status.Caller{RequestID: request, Since: status.Duration(since), Shared: true}}
	}
	ended := reader("ended", time.Hour)
	for name, left := range map[string]status.Holder{"ended": ended, "later": reader("later", 0), "omitted": reader("omitted", time.Hour)} {
		agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if err := json.NewEncoder(w).Encode(status.Lock{Holders: []status.Holder{left}}); err != nil {
				t.Error(err)
			}
		}))
		o := unlockOptions{name: "a", agent: apiAccess{addr: agent.Listener.Addr().String()}}
		if err := o.checkNoneLeft(t.Context(), []status.Holder{ended}, time.Now()); (err != nil) != (name == "omitted") {
			t.Errorf("with the holder %q: got the error %v", name, err)
		}
		agent.Close()
	}
}
