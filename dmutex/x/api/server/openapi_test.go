package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/lab/openapi"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// specPart is any object of docs/reference/openapi.json.
type specPart map[string]any

func document(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/reference/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func readSpec(t *testing.T) (spec specPart) {
	t.Helper()
	if err := json.Unmarshal([]byte(document(t, "openapi.json")), &spec); err != nil {
		t.Fatal(err)
	}
	return spec
}

var description = sync.OnceValues(func() (*openapi.Description, error) {
	return openapi.Read("../../../../docs/reference/openapi.json")
})

// checked returns a handler that fails the test if a response of next violates openapi.json.
func checked(t *testing.T, next http.Handler) http.Handler {
	t.Helper()
	d, err := description()
	if err != nil {
		t.Fatal(err)
	}
	return d.Checked(next, t.Error)
}

// at follows keys and references. It returns nil if there is no such part.
func (s specPart) at(keys ...string) specPart {
	part := s
	for _, key := range keys {
		part, _ = part[key].(map[string]any)
		if ref, ok := part["$ref"].(string); ok {
			part = s.at(strings.Split(ref, "/")[1:]...)
		}
	}
	return part
}

func (s specPart) call(suffix string, keys ...string) specPart {
	return s.at(append([]string{"paths", locksPath + "{name}" + suffix, "post"}, keys...)...)
}

// lists reports whether the specification allows this error for the call in target.
func (s specPart) lists(target string, status int, code status.Code) bool {
	said := s.call("/"+path.Base(target), "responses", strconv.Itoa(status))["description"]
	return strings.Contains(fmt.Sprint(said), "- `"+string(code)+"`: ")
}

// schemaType returns the type that a field has in JSON.
func schemaType(field reflect.StructField) string {
	goType := field.Type
	if goType.Kind() == reflect.Pointer {
		goType = goType.Elem()
	}
	_, options, _ := strings.Cut(field.Tag.Get("json"), ",")
	switch {
	case strings.Contains(options, "string"), goType.AssignableTo(reflect.TypeFor[[]byte]()), goType == reflect.TypeFor[time.Time]():
		return "string"
	case goType == reflect.TypeFor[status.Duration](): // Virtual time seldom gives it a fraction.
		return "number"
	}
	return map[reflect.Kind]string{
		reflect.String: "string", reflect.Bool: "boolean", reflect.Slice: "array", reflect.Struct: "object",
		reflect.Int: "integer", reflect.Int64: "integer", reflect.Uint64: "integer",
		reflect.Float64: "number", reflect.Map: "object",
	}[goType.Kind()]
}

func checkSchema(t *testing.T, schema specPart, value any) {
	t.Helper()
	required, _ := schema["required"].([]any)
	var names []string
	for _, field := range reflect.VisibleFields(reflect.TypeOf(value).Elem()) {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		names = append(names, name)
		want := schemaType(field)
		property := schema.at("properties")[name]
		if described, _ := property.(map[string]any); described["allOf"] != nil { // A reference with a description.
			target := described["allOf"].([]any)[0].(map[string]any)["$ref"].(string)
			property = map[string]any(readSpec(t).at(strings.Split(target, "/")[1:]...))
		}
		if described, _ := property.(map[string]any); described["type"] != want || slices.Contains(required, any(name)) != (options == "") {
			t.Errorf("%T has %s (%s, %q), but openapi.json has %v and requires %v", value, name, want, options, property, required)
		}
	}
	if len(names) != len(schema.at("properties")) {
		t.Errorf("%T has %v, but openapi.json has %v", value, names, schema.at("properties"))
	}
	if strings.HasSuffix(fmt.Sprintf("%T", value), "Request") && fieldsOf(value) != strings.Join(names, ", ") {
		t.Errorf("%T has %v, but its errors name %s", value, names, fieldsOf(value))
	}
}

func TestOpenAPIHasTheRealFields(t *testing.T) {
	spec := readSpec(t)
	for suffix, bodies := range map[string][2]any{
		"/acquire": {&wire.AcquireRequest{}, &wire.LeaseResponse{}},
		"/renew":   {&wire.RenewRequest{}, &wire.LeaseResponse{}},
		"/watch":   {&wire.WatchRequest{}, &wire.LeaseResponse{}},
		"/release": {&wire.ReleaseRequest{}, &wire.ReleaseResponse{}},
		"/begin":   {&wire.BeginRequest{}, &wire.BeginResponse{}},
		"/finish":  {&wire.FinishRequest{}, &struct{}{}},
		"/forget":  {&struct{}{}, &struct{}{}},
	} {
		checkSchema(t, spec.call(suffix, "requestBody", "content", "application/json", "schema"), bodies[0])
		for status := range spec.call(suffix, "responses") {
			body := bodies[1]
			if status != "200" {
				body = &dmutex.Error{}
			}
			checkSchema(t, spec.call(suffix, "responses", status, "content", "application/json", "schema"), body)
		}
	}
	for name, body := range map[string]any{
		"WriteRequest": &wire.WriteRequest{}, "Value": &wire.ValueResponse{}, "JobList": &wire.JobList{},
		"JobRequest": &wire.JobRequest{}, "RenewAllRequest": &wire.RenewAllRequest{}, "LeaseKey": &wire.LeaseKey{},
		"Renewals": &wire.RenewAllResponse{}, "Renewal": &wire.Renewal{},
		"ValueList": &wire.ValueList{}, "ValueInfo": &status.ValueInfo{}, "Job": &status.Job{}, "JobRun": &status.JobRun{},
		"StepDown": &wire.StepDown{}, "JobPause": &status.JobPause{}, "PauseRequest": &wire.PauseRequest{},
		"DrainRequest": &wire.DrainRequest{}, "DrainResponse": &wire.DrainResponse{},
	} {
		checkSchema(t, spec.at("components", "schemas", name), body)
	}
	checkSchema(t, spec.at("components", "schemas", "Holders"), &wire.HoldersResponse{})
	for field, limits := range map[string][2]float64{"limit": {0, dmutex.MaxLimit}, "wait_ms": {0, maxWaitMS}, "ttl_ms": {float64(minTTLMS), maxTTLMS}} {
		if said := spec.at("components", "schemas", "AcquireRequest", "properties", field); said["minimum"] != limits[0] || said["maximum"] != limits[1] {
			t.Errorf("%s has the limits %v, but openapi.json has %v", field, limits, said)
		}
	}
}

// The schemas of the status list only the most useful fields.
func TestOpenAPIHasOnlyRealFieldsOfTheStatus(t *testing.T) {
	spec := readSpec(t)
	for schema, value := range map[string]any{
		"Cluster": status.Cluster{}, "Node": status.Node{}, "Membership": status.Membership{}, "Member": status.Member{},
		"Problem": status.Problem{}, "Holder": status.Holder{}, "Losing": status.Waiting{}, "Forced": wire.Forced{},
	} {
		goType := reflect.TypeOf(value)
		properties := spec.at("components", "schemas", schema, "properties")
		if len(properties) == 0 {
			t.Errorf("openapi.json lacks the schema %s", schema)
		}
		for name := range properties {
			said := properties.at(name)["type"] // It is nil for a reference.
			matches := func(field reflect.StructField) bool {
				return strings.HasPrefix(field.Tag.Get("json")+",", name+",") && (said == nil || said == schemaType(field))
			}
			if !slices.ContainsFunc(reflect.VisibleFields(goType), matches) {
				t.Errorf("openapi.json has the field %s of the type %v, but %T does not", name, said, value)
			}
		}
	}
}

// A node that knows no cluster has empty lists, which must not become null.
func TestResponsesAreValidBeforeTheFounding(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		nodes := lab.NewStopped(t, lab.Options{Nodes: 3, Clients: 1})
		for _, name := range []string{nodes.Members()[0], nodes.Names()[3]} {
			node, err := nodes.StartNode(name, nil)
			if err != nil {
				t.Fatal(err)
			}
			server := New(Config{Node: proxy.Of(node), Clock: newClock(), Log: quietLog()})
			for _, path := range []string{"/v1/status", "/v1/cluster", "/v1/locks/x", "/v1/jobs", "/v1/values"} {
				response := httptest.NewRecorder()
				checked(t, server.Handler()).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
				if response.Code != http.StatusOK && response.Code != http.StatusServiceUnavailable {
					t.Errorf("%s at %s: got %d %s", path, name, response.Code, response.Body)
				}
			}
			_ = server.Shutdown(t.Context(), keepNode)
		}
	})
}
