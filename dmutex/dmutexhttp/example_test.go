package dmutexhttp_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
)

// The program's own server serves the API and the status page.
func ExampleNewHandler() {
	ctx := context.Background()
	node, err := dmutex.Start(dmutex.Config{Role: dmutex.RoleStandalone})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close(ctx)
	token := rand.Text() // A real program reads a token that "dmutex keygen" has created.
	mux := http.NewServeMux()

	handler, err := dmutexhttp.NewHandler(node, dmutexhttp.Options{Tokens: []string{token}})
	if err != nil {
		log.Fatal(err)
	}
	mux.Handle("/v1/", handler)                                // The commands need this path.
	mux.Handle("/locks/", http.StripPrefix("/locks", handler)) // The status page is at /locks/ui.

	for _, path := range []string{"/v1/status", "/locks/v1/status", "/locks/ui"} {
		request, response := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+token)
		mux.ServeHTTP(response, request)
		fmt.Println(path, response.Code)
	}
	// Output:
	// /v1/status 200
	// /locks/v1/status 200
	// /locks/ui 200
}
