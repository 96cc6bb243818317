package formats

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

const root = "../../.."

// program is the packages of this module that the dmutex program links on Linux.
type program struct {
	packages map[string]*types.Package // The keys are import paths.
	files    []*ast.File
	info     types.Info
	compiled types.Importer // It imports the packages of other modules.
}

// Import implements [types.Importer].
func (p *program) Import(path string) (*types.Package, error) {
	if pkg := p.packages[path]; pkg != nil {
		return pkg, nil
	}
	return p.compiled.Import(path)
}

func load(t *testing.T) *program {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-C", root, "-deps", "-export",
		"-json=ImportPath,Dir,GoFiles,Export", "./cmd/dmutex")
	list.Env = append(list.Environ(), "GOOS=linux", "GOARCH=amd64")
	list.Stderr = t.Output()
	output, err := list.Output()
	must(t, err)
	fset, exports := token.NewFileSet(), make(map[string]string)
	p := &program{
		packages: make(map[string]*types.Package),
		info: types.Info{
			Types: make(map[ast.Expr]types.TypeAndValue),
			Defs:  make(map[*ast.Ident]types.Object),
			Uses:  make(map[*ast.Ident]types.Object),
		},
		compiled: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }),
	}
	// The list has each package after its imports.
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		var pkg struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		must(t, decoder.Decode(&pkg))
		exports[pkg.ImportPath] = pkg.Export
		if !strings.HasPrefix(pkg.ImportPath, srcedit.Module+"/") {
			continue
		}
		_, err := os.ReadDir(pkg.Dir) // The cache of "go test" must notice a new file.
		must(t, err)
		first := len(p.files)
		for _, name := range pkg.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(pkg.Dir, name), nil, parser.SkipObjectResolution)
			must(t, err)
			p.files = append(p.files, file)
		}
		config := types.Config{Importer: p, Sizes: types.SizesFor("gc", "amd64")}
		p.packages[pkg.ImportPath], err = config.Check(pkg.ImportPath, fset, p.files[first:], &p.info)
		must(t, err)
	}
	return p
}

// functions calls f for each function and method, with its directory and its name.
func (p *program) functions(f func(name string, decl *ast.FuncDecl)) {
	for _, file := range p.files {
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.FuncDecl); ok {
				name := p.info.Defs[decl.Name].(*types.Func).FullName()
				name = strings.NewReplacer(srcedit.Module+"/", "", "(", "", "*", "", ")", "").Replace(name)
				f(strings.Replace(name, ".", " ", 1), decl)
			}
		}
	}
}

// uses returns the objects that the identifiers below a node refer to.
func (p *program) uses(root ast.Node) (objects []types.Object) {
	for n := range ast.Preorder(root) {
		if id, ok := n.(*ast.Ident); ok && p.info.Uses[id] != nil && p.info.Uses[id].Pkg() != nil {
			objects = append(objects, p.info.Uses[id])
		}
	}
	return objects
}

func (p *program) owns(o types.Object) bool {
	return o.Pkg() != nil && p.packages[o.Pkg().Path()] != nil
}

// dirOf returns the directory of an object's package.
func dirOf(o types.Object) string { return strings.TrimPrefix(o.Pkg().Path(), srcedit.Module+"/") }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
