package node

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// allowedImports lists the packages that the core may import. None of them provides a clock,
// randomness or I/O.
func allowedImports() []string {
	return []string{
		"cmp", "container/heap", "crypto/sha256", "errors", "fmt", "hash/fnv", "encoding/binary", "iter",
		"maps", "math", "math/bits", "slices", "strconv", "strings",
		"github.com/treequorum/dmutex/quorum",
		"github.com/treequorum/dmutex/node/membership", "github.com/treequorum/dmutex/node/value",
	}
}

// noImports lets this package be type-checked without its dependencies. That is enough, because
// every map that the package could range over is declared here.
type noImports struct{}

func (noImports) Import(string) (*types.Package, error) { return nil, errors.New("not imported") }

// impurities lists the forbidden imports, goroutines, channels and map iterations in the files.
// Only keysWhere and firstKeys may range over a map, because the order differs from run to run.
func impurities(t *testing.T, files map[string]string) []string {
	t.Helper()
	fset := token.NewFileSet()
	var parsed []*ast.File
	for _, name := range slices.Sorted(maps.Keys(files)) {
		f, err := parser.ParseFile(fset, name, files[name], 0)
		if err != nil {
			t.Fatal(err)
		}
		parsed = append(parsed, f)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	conf := types.Config{Importer: noImports{}, Error: func(error) {}}
	// Every use of another package is an expected error.
	_, _ = conf.Check("node", fset, parsed, info)
	var found []string
	for _, f := range parsed {
		for _, spec := range f.Imports {
			if path, _ := strconv.Unquote(spec.Path.Value); !slices.Contains(allowedImports(), path) {
				found = append(found, "import of "+path)
			}
		}
		for _, decl := range f.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && (fn.Name.Name == "keysWhere" || fn.Name.Name == "firstKeys") {
				continue
			}
			if gen, ok := decl.(*ast.GenDecl); ok && gen.Tok == token.VAR && !onlyErrors(gen) {
				found = append(found, "variable of the package at "+fset.Position(gen.Pos()).String())
			}
			ast.Inspect(decl, func(node ast.Node) bool {
				if what := impure(node, info); what != "" {
					found = append(found, what+" at "+fset.Position(node.Pos()).String())
				}
				return true
			})
		}
	}
	return found
}

func onlyErrors(gen *ast.GenDecl) bool {
	for _, spec := range gen.Specs {
		value, ok := spec.(*ast.ValueSpec)
		if !ok {
			return false
		}
		for _, name := range value.Names {
			if name.Name != "_" && !strings.HasPrefix(name.Name, "Err") {
				return false
			}
		}
	}
	return true
}

func impure(node ast.Node, info *types.Info) string {
	switch x := node.(type) {
	case *ast.GoStmt:
		return "go statement"
	case *ast.SelectorExpr:
		if name := types.ExprString(x); name == "maps.All" || name == "maps.Keys" || name == "maps.Values" {
			return "iterator over a map"
		}
	case *ast.SelectStmt:
		return "select"
	case *ast.ChanType:
		return "channel"
	case *ast.SendStmt:
		return "send"
	case *ast.RangeStmt:
		if typ := info.TypeOf(x.X); typ != nil {
			switch typ.Underlying().(type) {
			case *types.Map:
				return "loop over a map"
			case *types.Chan:
				return "loop over a channel"
			}
		}
	}
	return ""
}

func TestPackageIsPure(t *testing.T) {
	for _, dir := range []string{".", "membership", "value"} {
		files := source(t, dir)
		maps.DeleteFunc(files, func(name, _ string) bool { return strings.HasSuffix(name, "_test.go") })
		for _, what := range impurities(t, files) {
			t.Error(what)
		}
	}
}

// This test proves that the purity check can fail.
func TestImpuritiesAreSeen(t *testing.T) {
	const impure = `package node
import "time"
var Count int
func f(m map[int]int, c chan int) {
	go f(m, c)
	for range m {}
	for range c {}
	c <- 1
	select {}
	_ = time.Now()
	_ = maps.Keys(m)
}
func keysWhere(m map[int]int) { for range m {} }
`
	found := impurities(t, map[string]string{"x.go": impure})
	if len(found) != 9 { // The channel type counts as one.
		t.Errorf("want 9 impurities, got %d: %v", len(found), found)
	}
}
