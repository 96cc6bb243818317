package logging

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// logField is a constant of package logging.
type logField struct{ constant, name, what string }

// logFields parses the constants from the source of the package.
func logFields(t *testing.T) []logField {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "keys.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var fields []logField
	for _, decl := range file.Decls {
		gen, ok := decl.(*ast.GenDecl)
		if !ok || gen.Tok != token.CONST {
			continue
		}
		for _, spec := range gen.Specs {
			value := spec.(*ast.ValueSpec)
			name := strings.Trim(value.Values[0].(*ast.BasicLit).Value, `"`)
			fields = append(fields, logField{value.Names[0].Name, name, strings.TrimSpace(value.Comment.Text())})
		}
	}
	return fields
}

// fieldKeys calls use with each expression that names a log field: a key of logrus.Fields, the
// first argument of WithField, or an index of a variable called fields.
func fieldKeys(file *ast.File, use func(ast.Expr)) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CompositeLit:
			if is, ok := n.Type.(*ast.SelectorExpr); ok && is.Sel.Name == "Fields" {
				for _, e := range n.Elts {
					use(e.(*ast.KeyValueExpr).Key)
				}
			}
		case *ast.CallExpr:
			if f, ok := n.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "WithField" {
				use(n.Args[0])
			}
		case *ast.AssignStmt:
			for _, to := range n.Lhs {
				if i, ok := to.(*ast.IndexExpr); ok {
					if x, ok := i.X.(*ast.Ident); ok && x.Name == "fields" {
						use(i.Index)
					}
				}
			}
		}
		return true
	})
}

// badFields returns the field names in a file that are not constants of package logging, and
// records the constants that the file uses.
func badFields(file *ast.File, position func(ast.Node) string, known map[string]bool, used map[string]bool) []string {
	var bad []string
	fieldKeys(file, func(key ast.Expr) {
		name := ""
		if s, ok := key.(*ast.SelectorExpr); ok {
			if x, ok := s.X.(*ast.Ident); ok && x.Name == "logging" {
				name = s.Sel.Name
			}
		}
		if own, ok := key.(*ast.Ident); ok && file.Name.Name == "logging" {
			name = own.Name
		}
		if !known[name] {
			bad = append(bad, position(key))
		}
		used[name] = true
	})
	return bad
}

// All log lines in the repository name their fields by the constants. Every constant is used, and
// no two constants have the same value.
func TestLogFieldsAreTheSameEverywhere(t *testing.T) {
	known, used, names := make(map[string]bool), make(map[string]bool), make(map[string]bool)
	for _, f := range logFields(t) {
		if names[f.name] || f.what == "" {
			t.Errorf("%s: %q is a duplicate or has no description (%q)", f.constant, f.name, f.what)
		}
		known[f.constant], names[f.name] = true, true
	}
	fset := token.NewFileSet()
	files := 0
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, path, nil, 0)
		if err != nil {
			return err
		}
		files++
		for _, at := range badFields(file, func(n ast.Node) string { return fset.Position(n.Pos()).String() }, known, used) {
			t.Errorf("%s: take a constant of package logging, or add one", at)
		}
		return nil
	})
	if err != nil || files < 100 {
		t.Fatalf("read %d files, %v", files, err)
	}
	for name := range known {
		if !used[name] && name != "ErrorKey" { // The method WithError of logrus sets this field.
			t.Errorf("%s is used nowhere", name)
		}
	}
}

func TestUndeclaredLogFieldsAreDetected(t *testing.T) {
	for _, line := range []string{
		`log.WithField("lock_name", 1).Info("x")`, `log.WithFields(logrus.Fields{"lockname": 1})`, `fields["nom"] = 1`, `log.WithField(other.Lock, 1)`, `log.WithField(Lock, 1)`,
	} {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, "x.go", "package x\nfunc f() {\n"+line+"\n}\n", 0)
		if err != nil {
			t.Fatal(err)
		}
		if len(badFields(file, func(ast.Node) string { return "here" }, map[string]bool{"Lock": true}, make(map[string]bool))) != 1 {
			t.Errorf("the invalid field was not detected in %s", line)
		}
	}
}
