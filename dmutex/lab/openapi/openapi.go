// Package openapi checks the responses of the HTTP API against docs/reference/openapi.json, from
// which users generate their clients. It is not covered by the compatibility promise.
package openapi

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const documentURL = "urn:openapi"

// lockName matches the part of a path that the description calls /v1/locks/{name}.
var lockName = regexp.MustCompile(`^/v1/locks/[^/]+`)

// Description is a parsed openapi.json. It is safe for concurrent use.
type Description struct {
	document any

	mu       sync.Mutex
	compiler *jsonschema.Compiler // It keeps the schemas that it has compiled.
}

// Read reads a description from a file.
func Read(path string) (*Description, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft4) // The schemas of OpenAPI 3.0 extend this draft.
	return &Description{document: document, compiler: compiler}, compiler.AddResource(documentURL, document)
}

// at returns the object to which the keys lead, or nil.
func (d *Description) at(keys ...string) map[string]any {
	object, _ := d.document.(map[string]any)
	for _, key := range keys {
		object, _ = object[key].(map[string]any)
	}
	return object
}

// Check returns an error unless the description permits a response to a request. A request that it
// does not describe may only fail, unless its path is outside the API.
func (d *Description) Check(r *http.Request, status int, body []byte) error {
	path := lockName.ReplaceAllString(r.URL.EscapedPath(), "/v1/locks/{name}")
	operation := []string{"paths", path, strings.ToLower(r.Method)}
	mayBeUnknown := status >= http.StatusBadRequest || !strings.HasPrefix(path, "/v1/") || r.Method == http.MethodHead
	if d.at(operation...) == nil && mayBeUnknown {
		return nil
	}
	response := append(operation, "responses", strconv.Itoa(status))
	if d.at(response...) == nil {
		return fmt.Errorf("openapi.json lacks the status %d of %s %s: %.200s", status, r.Method, path, body)
	}
	if ref, ok := d.at(response...)["$ref"].(string); ok {
		response = strings.Split(ref, "/")[1:]
	}
	if err := d.validate(append(response, "content", "application/json", "schema"), body); err != nil {
		return fmt.Errorf("the status %d of %s %s violates openapi.json: %w: %.400s", status, r.Method, path, err, body)
	}
	return nil
}

// validate checks a body against the schema to which the keys lead. Without a schema, any body is valid.
func (d *Description) validate(keys []string, body []byte) error {
	if d.at(keys...) == nil {
		return nil
	}
	location := []string{documentURL + "#"}
	for _, key := range keys {
		location = append(location, url.PathEscape(strings.ReplaceAll(key, "/", "~1")))
	}
	d.mu.Lock()
	schema, err := d.compiler.Compile(strings.Join(location, "/"))
	d.mu.Unlock()
	if err != nil {
		return err
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(body))
	if err != nil {
		return err
	}
	return schema.Validate(value)
}

// Checked returns a handler that passes each response of next to [Description.Check], and reports
// its errors.
func (d *Description) Checked(next http.Handler, report func(...any)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		copied := &recorder{ResponseWriter: w, status: http.StatusOK}
		next.ServeHTTP(copied, r)
		if copied.body.Len() == 0 { // The caller has left, or the response has no body.
			return
		}
		if err := d.Check(r, copied.status, copied.body.Bytes()); err != nil {
			report(err)
		}
	})
}

// recorder copies a response while it is written.
type recorder struct {
	http.ResponseWriter

	status int
	body   bytes.Buffer
}

func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(data []byte) (int, error) {
	r.body.Write(data)
	return r.ResponseWriter.Write(data)
}

// Unwrap lets [http.ResponseController] reach the connection.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
