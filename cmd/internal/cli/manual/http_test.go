package manual

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// openAPI has the parts of docs/reference/openapi.json that the reference shows.
type openAPI struct {
	Info       struct{ Title, Description string }
	Tags       []struct{ Name, Description string }
	Paths      object[object[operation]]
	Components struct {
		Parameters map[string]parameter
		Responses  map[string]message
		Schemas    object[schema]
	}
	Topics []struct {
		Title string
		Lines []string
	} `json:"x-topics"`

	inlined map[string]bool // The names of the schemas that appear with their operation.
}

type operation struct {
	Tags                 []string
	Role                 string `json:"x-role"`
	Summary, Description string
	Parameters           []parameter
	RequestBody          message
	Responses            object[message]
}

type parameter struct {
	Ref                   string `json:"$ref"`
	Name, In, Description string
	Required              bool
	Schema                schema
}

// message is a request body or a response.
type message struct {
	Ref         string `json:"$ref"`
	Description string
	Content     struct {
		JSON struct{ Schema schema } `json:"application/json"`
	}
}

type schema struct {
	Ref                       string `json:"$ref"`
	AllOf                     []schema
	Type, Format, Description string
	Minimum, Maximum          *int64
	Enum, Required            []string
	Items                     *schema
	Properties                object[schema]
}

// object is a JSON object that keeps the order of its members.
type object[T any] []member[T]

type member[T any] struct {
	name  string
	value T
}

func (o *object[T]) UnmarshalJSON(data []byte) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	if _, err := decoder.Token(); err != nil {
		return err
	}
	for decoder.More() {
		name, err := decoder.Token()
		m := member[T]{name: fmt.Sprint(name)}
		if err := cmp.Or(err, decoder.Decode(&m.value)); err != nil {
			return err
		}
		*o = append(*o, m)
	}
	return nil
}

// httpReference generates docs/reference/HTTP-REFERENCE.md.
func httpReference(t *testing.T) string {
	t.Helper()
	api := openAPI{inlined: make(map[string]bool)}
	data, err := os.ReadFile(docs + "openapi.json")
	if err := cmp.Or(err, json.Unmarshal(data, &api)); err != nil {
		t.Fatal(err)
	}
	var body page
	var index [][]string
	for _, tag := range api.Tags {
		body.add("## " + tag.Name)
		body.add(tag.Description)
		api.eachOperation(func(title string, op *operation) {
			if op.Tags[0] == tag.Name {
				index = append(index, []string{link(code(title), title), op.Role, op.Summary + "."})
				api.addOperation(&body, title, op)
			}
		})
	}
	var topics []string
	for _, topic := range api.Topics {
		topics = append(topics, link(topic.Title, topic.Title))
		body.add("## " + topic.Title)
		body.add(strings.Join(topic.Lines, "\n"))
		if topic.Title == "Errors" {
			body.table("status, code, meaning and remedy", api.errorRows())
		}
	}
	api.addSchemas(&body)
	var p page
	p.add("# " + api.Info.Title)
	p.add(api.Info.Description)
	p.table("call, lowest role, purpose", index)
	p.add("Further sections: " + strings.Join(append(topics, link("Schemas", "Schemas")), " · "))
	return p.String() + body.String()
}

func (a *openAPI) eachOperation(visit func(title string, op *operation)) {
	for _, url := range a.Paths {
		for _, method := range url.value {
			visit(strings.ToUpper(method.name)+" "+strings.ReplaceAll(url.name, "{name}", "NAME"), &method.value)
		}
	}
}

func (a *openAPI) addOperation(p *page, title string, op *operation) {
	p.add("### " + title)
	p.add(op.Summary + ". " + op.Description)
	var rows [][]string
	for _, param := range op.Parameters {
		if param.Ref != "" {
			param = a.Components.Parameters[path.Base(param.Ref)]
		}
		if param.In != "path" { // The introduction describes NAME.
			rows = append(rows, []string{fieldName(param.Name, param.Required), param.In, typeOf(&param.Schema), param.Description})
		}
	}
	p.table("parameter, in, type, meaning", rows)
	request := op.RequestBody.Content.JSON.Schema
	for _, s := range a.Components.Schemas {
		if s.name == path.Base(request.Ref) {
			request = s.value
			a.inlined[s.name] = strings.HasSuffix(s.name, "Request")
		}
	}
	p.table("field of the request, type, meaning", fieldRows(&request))
	var responses, failures []string
	for _, r := range op.Responses {
		switch result := &r.value.Content.JSON.Schema; {
		case r.value.Ref != "":
			failures = append(failures, r.name)
		case result.Ref != "":
			responses = append(responses, fmt.Sprintf("- **%s** with %s: %s", r.name, typeOf(result), r.value.Description))
		default:
			responses = append(responses, fmt.Sprintf("- **%s**: %s", r.name, r.value.Description))
		}
	}
	if failures != nil {
		responses = append(responses, "- [Errors](#errors): "+strings.Join(failures, ", "))
	}
	p.add(strings.Join(responses, "\n"))
}

// errorRows lists the shared responses by status. Their descriptions have one item for each code.
func (a *openAPI) errorRows() (rows [][]string) {
	descriptions := make(map[string]string)
	a.eachOperation(func(_ string, op *operation) {
		for _, r := range op.Responses {
			if r.value.Ref != "" {
				descriptions[r.name] = a.Components.Responses[path.Base(r.value.Ref)].Description
			}
		}
	})
	for _, status := range slices.Sorted(maps.Keys(descriptions)) {
		for item := range strings.SplitSeq(descriptions[status], "\n") {
			name, meaning, _ := strings.Cut(strings.TrimPrefix(item, "- "), ": ")
			rows = append(rows, []string{status, name, meaning})
		}
	}
	return rows
}

func (a *openAPI) addSchemas(p *page) {
	p.add("## Schemas")
	for _, s := range a.Components.Schemas {
		if !a.inlined[s.name] {
			p.add("### " + s.name)
			p.add(s.value.Description)
			p.table("field, type, meaning", fieldRows(&s.value))
		}
	}
}

func fieldRows(s *schema) (rows [][]string) {
	for _, field := range s.Properties {
		rows = append(rows, []string{fieldName(field.name, slices.Contains(s.Required, field.name)), typeOf(&field.value), field.value.Description})
	}
	return rows
}

func fieldName(name string, required bool) string {
	if required {
		return code(name) + " (required)"
	}
	return code(name)
}

// typeOf describes the type of a schema and its range.
func typeOf(s *schema) string {
	switch {
	case s.AllOf != nil:
		return typeOf(&s.AllOf[0])
	case s.Ref != "":
		return link(path.Base(s.Ref), path.Base(s.Ref))
	case s.Items != nil:
		return "array of " + typeOf(s.Items)
	case s.Enum != nil:
		return "one of " + code(s.Enum...)
	case s.Maximum != nil:
		return fmt.Sprintf("%s, %s to %s", s.Type, number(*s.Minimum), number(*s.Maximum))
	case s.Minimum != nil:
		return fmt.Sprintf("%s, from %s", s.Type, number(*s.Minimum))
	}
	return cmp.Or(map[string]string{"byte": "base64 string", "date-time": "RFC 3339 string"}[s.Format], s.Type)
}

// number formats n with commas between the thousands.
func number(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", number(n/1000), n%1000)
}

// link returns a link to a heading of the same page.
func link(text, heading string) string {
	anchor := regexp.MustCompile(`[^\w-]`).ReplaceAllString(strings.ReplaceAll(strings.ToLower(heading), " ", "-"), "")
	return "[" + text + "](#" + anchor + ")"
}
