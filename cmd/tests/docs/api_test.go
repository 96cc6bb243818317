package docs

import (
	"flag"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/cli"
)

var update = flag.Bool("update", false, "rewrite docs/reference/api.txt")

const apiHeader = `# The exported symbols of the packages that the compatibility promise covers, and the commands and flags of dmutex.
# Regenerate this file with: go test ./cmd/tests/docs -run TestAPIListing -update
`

// The listing is derived from the syntax alone, so the adapters' dependencies are not needed.
func TestAPIListing(t *testing.T) {
	lines := commandAPI(cli.NewCommand(cli.Streams{}))
	for dir, files := range promisedPackages(t) {
		for _, line := range packageAPI(files) {
			lines = append(lines, "pkg "+dir+", "+line)
		}
	}
	slices.Sort(lines)
	listing := apiHeader + strings.Join(lines, "\n") + "\n"
	if *update {
		if err := os.WriteFile(root+"/docs/reference/api.txt", []byte(listing), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if committed := read(t, "docs/reference/api.txt"); committed != listing {
		t.Errorf("the API differs from docs/reference/api.txt:\n%s%sIf the change is deliberate, run: go test ./cmd/tests/docs -run TestAPIListing -update",
			linesNotIn(listing, committed, "- "), linesNotIn(committed, listing, "+ "))
	}
}

func TestPackageAPI(t *testing.T) {
	const source = "package p\n" +
		"const (a Kind = iota; B; C = 7)\n" +
		"var V, w int\n" +
		"type Alias = other.T\n" +
		"type S[T any] struct { *inner; other.E; F, g T `json:\"f\"` }\n" +
		"type inner struct { Promoted int }\n" +
		"type I interface { M(x int) error; sealed() }\n" +
		"func (*inner) Method(a, b int, c ...string) (n int, err error)\n" +
		"func (S[T]) Value()\n" +
		"func (S[T]) hidden()\n" +
		"func Func[T any](f func(x T))\n"
	const want = `const B Kind = iota (iota is 1)
const C = 7
func Func[T any](func(T))
method (*S) Method(int, int, ...string) (int, error)
method (S) Value()
type Alias = other.T
type I interface
type I interface, M(int) error
type I interface, unexported methods
type S struct, F T json:"f"
type S struct, Promoted int
type S struct, embedded other.E
type S[T any] struct
var V int`
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(slices.Sorted(slices.Values(packageAPI([]*ast.File{file}))), "\n"); got != want {
		t.Errorf("the listing is\n%s\nwant\n%s", got, want)
	}
}

// linesNotIn returns the lines of text that other lacks, each with a prefix.
func linesNotIn(other, text, prefix string) string {
	var missing strings.Builder
	for line := range strings.Lines(text) {
		if !strings.Contains("\n"+other, "\n"+line) {
			missing.WriteString(prefix + line)
		}
	}
	return missing.String()
}

// commandAPI lists a command and its subcommands with their flags, except for hidden ones.
func commandAPI(cmd *cobra.Command) []string {
	if cmd.Hidden {
		return nil
	}
	lines := []string{"cmd " + cmd.CommandPath()}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		line := fmt.Sprintf("%s, flag --%s %s", lines[0], f.Name, f.Value.Type())
		if f.Shorthand != "" {
			line += " (-" + f.Shorthand + ")"
		}
		if !f.Hidden {
			lines = append(lines, line)
		}
	})
	for _, sub := range cmd.Commands() {
		lines = append(lines, commandAPI(sub)...)
	}
	return lines
}

// importablePackages parses the files that a build for Linux uses, by directory.
func importablePackages(t *testing.T) map[string][]*ast.File {
	linux := build.Context{GOOS: "linux", GOARCH: "amd64", Compiler: "gc", ReleaseTags: build.Default.ReleaseTags}
	packages, sources := map[string][]*ast.File{}, texts(t, ".go")
	for _, path := range slices.Sorted(maps.Keys(sources)) {
		dir := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), root+"/")
		if strings.HasSuffix(path, "_test.go") || strings.Contains("/"+dir+"/", "/internal/") || strings.Contains(dir+"/", "/testdata/") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, sources[path], parser.SkipObjectResolution|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if built, _ := linux.MatchFile(filepath.Split(path)); built && file.Name.Name != "main" {
			packages[dir] = append(packages[dir], file)
		}
	}
	return packages
}

// api collects the exported symbols of one package.
type api struct {
	lines []string
	types []string // the exported types
	// members holds the lines for the fields and methods of each type, with "@" for the type's name.
	members map[string][]string
	// embedded holds the unexported types whose members each type promotes.
	embedded map[string][]string
}

func packageAPI(files []*ast.File) []string {
	a := api{members: map[string][]string{}, embedded: map[string][]string{}}
	for _, file := range files {
		for _, decl := range file.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				a.addFunc(decl)
			case *ast.GenDecl:
				a.addSpecs(decl)
			}
		}
	}
	for _, name := range a.types {
		a.addMembers(name, name)
	}
	return a.lines
}

func (a *api) addMembers(name, from string) {
	for _, member := range a.members[from] {
		a.lines = append(a.lines, strings.Replace(member, "@", name, 1))
	}
	for _, inner := range a.embedded[from] {
		a.addMembers(name, inner)
	}
}

func (a *api) addFunc(f *ast.FuncDecl) {
	signature := f.Name.Name + typeParams(f.Type.TypeParams) + strings.TrimPrefix(format(f.Type), "func")
	switch {
	case !f.Name.IsExported():
	case f.Recv == nil:
		a.lines = append(a.lines, "func "+signature)
	default:
		receiver, _, _ := strings.Cut(format(f.Recv.List[0].Type), "[")
		name := strings.TrimPrefix(receiver, "*")
		a.members[name] = append(a.members[name], "method ("+strings.TrimSuffix(receiver, name)+"@) "+signature)
	}
}

func (a *api) addSpecs(decl *ast.GenDecl) {
	var explicit *ast.ValueSpec // A constant without a value repeats the previous type and value.
	for index, spec := range decl.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			a.addType(spec)
		case *ast.ValueSpec:
			if spec.Values != nil || decl.Tok == token.VAR {
				explicit = spec
			}
			for i, name := range spec.Names {
				line := decl.Tok.String() + " " + name.Name
				if explicit.Type != nil {
					line += " " + format(explicit.Type)
				}
				if decl.Tok == token.CONST {
					if line += " = " + format(explicit.Values[i]); strings.Contains(line, "iota") {
						line += fmt.Sprintf(" (iota is %d)", index)
					}
				}
				if name.IsExported() {
					a.lines = append(a.lines, line)
				}
			}
		}
	}
}

func (a *api) addType(spec *ast.TypeSpec) {
	name, definition := spec.Name.Name, format(spec.Type)
	switch t := spec.Type.(type) {
	case *ast.StructType:
		definition = "struct"
		a.addFields(name, definition, t.Fields)
	case *ast.InterfaceType:
		definition = "interface"
		a.addFields(name, definition, t.Methods)
	}
	if spec.Assign.IsValid() {
		definition = "= " + definition
	}
	if spec.Name.IsExported() {
		a.types, a.lines = append(a.types, name), append(a.lines, "type "+name+typeParams(spec.TypeParams)+" "+definition)
	}
}

// addFields adds the fields of a struct or the methods of an interface.
func (a *api) addFields(owner, kind string, fields *ast.FieldList) {
	add := func(text string) {
		if line := "type @ " + kind + ", " + text; !slices.Contains(a.members[owner], line) {
			a.members[owner] = append(a.members[owner], line)
		}
	}
	for _, field := range fields.List {
		text := format(field.Type)
		inner, _, _ := strings.Cut(strings.TrimPrefix(text, "*"), "[")
		if field.Tag != nil {
			text += " " + strings.Trim(field.Tag.Value, "`")
		}
		if field.Names == nil && (token.IsExported(inner) || strings.Contains(inner, ".") || types.Universe.Lookup(inner) != nil) {
			add("embedded " + text)
		} else if field.Names == nil {
			a.embedded[owner] = append(a.embedded[owner], inner)
		}
		for _, name := range field.Names {
			switch {
			case kind == "interface" && name.IsExported():
				add(name.Name + strings.TrimPrefix(text, "func"))
			case kind == "interface":
				add("unexported methods")
			case name.IsExported():
				add(name.Name + " " + text)
			}
		}
	}
}

func typeParams(list *ast.FieldList) string {
	if list == nil {
		return ""
	}
	return "[" + strings.TrimSuffix(strings.TrimPrefix(types.ExprString(&ast.FuncType{Params: list}), "func("), ")") + "]"
}

// format prints an expression. It first removes the names of parameters and results, which callers
// do not depend on.
func format(expr ast.Expr) string {
	ast.Inspect(expr, func(n ast.Node) bool {
		if f, ok := n.(*ast.FuncType); ok {
			f.Params, f.Results = unnamed(f.Params), unnamed(f.Results)
		}
		return true
	})
	return types.ExprString(expr)
}

func unnamed(list *ast.FieldList) *ast.FieldList {
	if list == nil {
		return nil
	}
	var fields []*ast.Field
	for _, field := range list.List {
		fields = append(fields, slices.Repeat([]*ast.Field{{Type: field.Type}}, max(len(field.Names), 1))...)
	}
	return &ast.FieldList{List: fields}
}
