package server

import (
	"encoding/json"
	"fmt"
	"os"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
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

func checkSchema(t *testing.T, schema specPart, value any) {
	t.Helper()
	types := map[reflect.Kind]string{
		reflect.String: "string", reflect.Bool: "boolean", reflect.Slice: "array", reflect.Struct: "object",
		reflect.Int: "integer", reflect.Int64: "integer", reflect.Uint64: "integer",
	}
	required, _ := schema["required"].([]any)
	var names []string
	for _, field := range reflect.VisibleFields(reflect.TypeOf(value).Elem()) {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		names = append(names, name)
		want := types[field.Type.Kind()]
		if field.Type.Kind() == reflect.Pointer {
			want = types[field.Type.Elem().Kind()]
		}
		if strings.Contains(options, "string") || field.Type.AssignableTo(reflect.TypeFor[[]byte]()) || field.Type == reflect.TypeFor[time.Time]() {
			want = "string"
		}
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
	for _, value := range []any{status.Cluster{}, status.Node{}, status.Membership{}, status.Member{}, status.Problem{}, wire.Forced{}} {
		goType := reflect.TypeOf(value)
		properties := spec.at("components", "schemas", goType.Name(), "properties")
		if len(properties) == 0 {
			t.Errorf("openapi.json lacks the schema %s", goType.Name())
		}
		for name := range properties {
			hasName := func(field reflect.StructField) bool { return strings.HasPrefix(field.Tag.Get("json")+",", name+",") }
			if !slices.ContainsFunc(reflect.VisibleFields(goType), hasName) {
				t.Errorf("openapi.json has the field %s, but %T does not", name, value)
			}
		}
	}
}
