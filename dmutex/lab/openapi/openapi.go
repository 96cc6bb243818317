// Package openapi checks the responses of the HTTP API against docs/reference/openapi.json, from
// which users generate their clients.
package openapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/google/jsonschema-go/jsonschema"
)

// lockName matches the part of a path that the description calls /v1/locks/{name}.
var lockName = regexp.MustCompile(`^/v1/locks/[^/]+`)

// Description is a parsed openapi.json. It is safe for concurrent use.
type Description struct {
	Paths      map[string]map[string]operation
	Components struct {
		Responses map[string]response
		Schemas   map[string]*jsonschema.Schema
	}

	resolved sync.Map // The *jsonschema.Resolved of each *jsonschema.Schema that has been used.
}

type operation struct{ Responses map[string]response }

type response struct {
	Ref     string `json:"$ref"`
	Content map[string]struct{ Schema *jsonschema.Schema }
}

// Read reads a description from a file.
func Read(path string) (*Description, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	// JSON Schema has another place for named schemas than OpenAPI.
	text = bytes.ReplaceAll(text, []byte("#/components/schemas/"), []byte("#/$defs/"))
	d := new(Description)
	return d, json.Unmarshal(text, d)
}

// Check returns an error unless the description permits a response to a request. A request that it
// does not describe may only fail, unless its path is outside the API.
func (d *Description) Check(r *http.Request, status int, body []byte) error {
	path := lockName.ReplaceAllString(r.URL.EscapedPath(), "/v1/locks/{name}")
	op, isDescribed := d.Paths[path][strings.ToLower(r.Method)]
	mayBeUnknown := status >= http.StatusBadRequest || !strings.HasPrefix(path, "/v1/") || r.Method == http.MethodHead
	if !isDescribed && mayBeUnknown {
		return nil
	}
	want, isListed := op.Responses[strconv.Itoa(status)]
	if !isListed {
		return fmt.Errorf("openapi.json lacks the status %d of %s %s: %.200s", status, r.Method, path, body)
	}
	if name, ok := strings.CutPrefix(want.Ref, "#/components/responses/"); ok {
		want = d.Components.Responses[name]
	}
	if err := d.validate(want.Content["application/json"].Schema, body); err != nil {
		return fmt.Errorf("the status %d of %s %s violates openapi.json: %w: %.400s", status, r.Method, path, err, body)
	}
	return nil
}

// validate checks a body against a schema. A nil schema permits any body.
func (d *Description) validate(schema *jsonschema.Schema, body []byte) error {
	if schema == nil {
		return nil
	}
	resolved, ok := d.resolved.Load(schema)
	if !ok {
		root := &jsonschema.Schema{AllOf: []*jsonschema.Schema{schema}, Defs: d.Components.Schemas}
		compiled, err := root.CloneSchemas().Resolve(nil)
		if err != nil {
			return err
		}
		resolved, _ = d.resolved.LoadOrStore(schema, compiled)
	}
	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return resolved.(*jsonschema.Resolved).Validate(value)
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
