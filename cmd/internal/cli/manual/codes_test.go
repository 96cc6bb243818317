package manual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// documentedCode is a constant with its doc comment.
type documentedCode struct{ code, meaning string }

// documentedCodes returns the exported constants of a file whose names have a prefix.
func documentedCodes(t *testing.T, path, prefix string) (all []documentedCode) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "../../../../"+path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(file) {
		constant, ok := n.(*ast.ValueSpec)
		if !ok || !constant.Names[0].IsExported() || !strings.HasPrefix(constant.Names[0].Name, prefix) {
			continue
		}
		name, _ := strconv.Unquote(constant.Values[0].(*ast.BasicLit).Value)
		if constant.Doc == nil || slices.ContainsFunc(all, func(c documentedCode) bool { return c.code == name }) {
			t.Errorf("%s: %s needs a code of its own, and a comment with its cause and its remedy", path, constant.Names[0])
		}
		all = append(all, documentedCode{name, strings.Join(strings.Fields(constant.Doc.Text()), " ")})
	}
	return all
}

func errorCodes(t *testing.T) []documentedCode {
	return documentedCodes(t, "dmutex/status/error.go", "Code")
}

// openAPIWithCodes returns openapi.json with the current list of codes in each shared response.
func openAPIWithCodes(t *testing.T) string {
	t.Helper()
	data, err := os.ReadFile(docs + "openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	lists := make(map[int][]string)
	for _, c := range errorCodes(t) {
		httpStatus := status.Code(c.code).HTTPStatus()
		lists[httpStatus] = append(lists[httpStatus], "- "+code(c.code)+": "+c.meaning)
	}
	delete(lists, 0)
	responses := map[int]string{
		202: "Waiting", 400: "BadRequest", 401: "Unauthorized", 403: "Forbidden", 409: "Conflict",
		500: "Internal", 503: "Unavailable", 504: "HolderSilent", 507: "StoreFull",
	}
	spec := string(data)
	for httpStatus, list := range lists {
		at := regexp.MustCompile(`"` + responses[httpStatus] + `": \{\s*"description": ("(?:\\.|[^"])*")`).FindStringSubmatchIndex(spec)
		if at == nil {
			t.Fatalf("openapi.json has no response for the HTTP status %d: choose another status, or add one", httpStatus)
		}
		spec = spec[:at[2]] + strconv.Quote(strings.Join(list, "\n")) + spec[at[3]:]
	}
	return spec
}

// codesReference generates docs/reference/CODES.md.
func codesReference(t *testing.T) string {
	t.Helper()
	var p page
	p.add("# Codes of errors and problems")
	p.add("Programs and alerts should compare codes. The wording of messages may change, and later versions may add codes.")
	p.add("## Errors")
	p.add("An error is a call that has failed. Its code is `Error.Code` in Go, `LockError.code` in Python and Node.js, and `code` over HTTP.")
	var rows [][]string
	for _, c := range errorCodes(t) {
		httpStatus := strings.TrimPrefix(strconv.Itoa(status.Code(c.code).HTTPStatus()), "0")
		rows = append(rows, []string{code(c.code), httpStatus, strconv.Itoa(status.Code(c.code).ExitStatus()), c.meaning})
	}
	p.table("code, HTTP status, exit status, cause and remedy", rows)
	p.add("## Problems")
	p.add("A problem is a condition that lasts. Its code is in `warnings` of `dmutex status --json`, in the field `reason` of " +
		"the log and of events in Go, and in the label `code` of the metric `dmutex_warnings`. The status shows a problem " +
		"while it lasts. The log reports its beginning, often after a delay, and its end. From then on, the status of the other " +
		"nodes includes it too, for up to eight problems of each member.")
	rows = nil
	for _, c := range documentedCodes(t, "dmutex/x/problem/catalog.go", "") {
		if problem.KindOf(c.code).Code == "" {
			rows = append(rows, []string{code(c.code), c.meaning})
		} else {
			addProblem(&p, c)
		}
	}
	p.add("## Incidents")
	p.add("An incident happens once, so it appears only in the log and in the events.")
	p.table("code, cause and remedy", rows)
	return p.String()
}

func addProblem(p *page, c documentedCode) {
	p.add("### " + c.code)
	if example := problem.New(c.code, "...", "b").Describe("").Text; example != "..." {
		p.add("> " + example)
	}
	p.add(c.meaning + map[problem.Class]string{
		problem.Outage:  " The log omits this code.",
		problem.Refusal: " The health is `critical`, and the log omits this code.",
		problem.Phase:   " This code appears only as the reason why a node is not ready.",
		problem.LogOnly: " Only the log and the events have this code.",
	}[problem.KindOf(c.code).Class])
}
