package mutant

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// source is the Go source that mutants may edit.
type source struct {
	files        []*file
	declarations map[string]*declaration // By the name of their target.
}

// file is one Go file.
type file struct {
	path, text   string
	declarations []*declaration // In the order of the text.
}

// declaration is a function, a method or a struct type.
type declaration struct {
	start, end int    // The offsets of the text between its braces.
	receiver   string // The name of a method's receiver.
	hasResults bool
	body       string // The text between its braces, including the instrumentation.
	branches   string // The faulty copies of the body, which precede it.
}

// load reads package node, which is in dir, and its subpackages that mutants may edit.
func load(dir string) (*source, error) {
	src := &source{declarations: make(map[string]*declaration)}
	for _, pkg := range []string{".", "membership", "value", "lab/mutant"} {
		entries, err := os.ReadDir(filepath.Join(dir, pkg))
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if name := entry.Name(); !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				continue
			}
			if err := src.addFile(filepath.Join(dir, pkg, entry.Name())); err != nil {
				return nil, err
			}
		}
	}
	return src, nil
}

// addFile reads a file, and indexes its declarations.
func (src *source) addFile(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	f := &file{path: path, text: string(text)}
	src.files = append(src.files, f)
	add := func(name string, opening, closing token.Pos) *declaration {
		d := &declaration{start: int(opening-syntax.FileStart) + 1, end: int(closing - syntax.FileStart)}
		d.body = f.text[d.start:d.end]
		f.declarations = append(f.declarations, d)
		src.declarations[syntax.Name.Name+"."+name] = d
		return d
	}
	ast.Inspect(syntax, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeSpec:
			if s, ok := n.Type.(*ast.StructType); ok {
				add(n.Name.Name, s.Fields.Opening, s.Fields.Closing)
			}
		case *ast.FuncDecl:
			name, receiver := nameOf(n)
			d := add(name, n.Body.Lbrace, n.Body.Rbrace)
			d.receiver = receiver
			d.hasResults = n.Type.Results != nil
			return false
		}
		return true
	})
	return nil
}

// nameOf returns the name of a function, which includes the receiver type of a method, and the name
// of that receiver.
func nameOf(f *ast.FuncDecl) (name, receiver string) {
	if f.Recv == nil || f.Recv.List[0].Names == nil {
		return f.Name.Name, ""
	}
	r := f.Recv.List[0]
	return strings.TrimPrefix(types.ExprString(r.Type), "*") + "." + f.Name.Name, r.Names[0].Name
}

// edited returns the declaration of a target, and its body with the target's edits.
func (src *source) edited(t target) (*declaration, string, error) {
	d := src.declarations[t.name]
	if d == nil {
		return nil, "", fmt.Errorf("%s does not exist", t.name)
	}
	body, err := t.apply(d.body)
	return d, body, err
}

// addBranch makes a method run another body instead of its own if a condition is true.
func (d *declaration) addBranch(condition, body string) {
	if !d.hasResults {
		body += "\nreturn\n"
	}
	d.branches += fmt.Sprintf("\nif %s {%s}\n", condition, body)
}

// editedFiles returns the text of each file that has changed, by its path.
func (src *source) editedFiles() map[string]string {
	edited := make(map[string]string)
	for _, f := range src.files {
		text := f.text
		for _, d := range slices.Backward(f.declarations) {
			text = text[:d.start] + d.branches + d.body + text[d.end:]
		}
		if text != f.text {
			edited[f.path] = text
		}
	}
	return edited
}
