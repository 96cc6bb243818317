package smt

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"slices"
	"strings"
)

// runFile is the file that implements the primitives. It is not translated.
const runFile = "run.go"

// Spec is a specification that lies within the accepted subset. It is not safe for concurrent use.
type Spec struct {
	fset *token.FileSet
	info *types.Info
	pkg  *types.Package
	lock *types.Struct

	funcs                                    []*function // In the order of the source.
	steps, assumptions, invariants, theorems []*function
	conditions                               map[string]token.Pos // Where each name appears.
}

// function is a function of a translated file.
type function struct {
	*types.Func
	body    *ast.BlockStmt
	reached bool // A step or a claim leads to this function.
}

// refusal is the panic with which the translator rejects a program. Load turns it into an error.
type refusal struct{ error }

func (s *Spec) refuse(at token.Pos, format string, args ...any) refusal {
	return refusal{fmt.Errorf("%s: %s", s.fset.PositionFor(at, false), fmt.Sprintf(format, args...))}
}

// Load reads the specification in the root directory of dir. It returns an error that starts with a
// file and a line if the specification uses anything outside the accepted subset.
func Load(dir fs.FS) (spec *Spec, err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case refusal:
			spec = nil
			err = r.error
		default:
			panic(r)
		}
	}()
	s := &Spec{fset: token.NewFileSet(), conditions: map[string]token.Pos{}}
	files, err := s.parse(dir)
	if err != nil {
		return nil, err
	}
	if err := s.typeCheck(files); err != nil {
		return nil, err
	}
	for _, file := range files {
		if !s.inRunFile(file.Pos()) {
			s.addFile(file)
		}
	}
	s.checkBodies()
	return s, nil
}

// checkBodies translates each step and each claim once. Symbolic execution visits every statement
// of every function that it reaches, so afterwards no obligation can be refused.
func (s *Spec) checkBodies() {
	s.newQuery("").assume(s.invariants)
	for _, fn := range slices.Concat(s.steps, s.theorems) {
		s.newQuery("").callWithUnknowns(fn)
	}
	for _, fn := range s.funcs {
		if !fn.reached {
			panic(s.refuse(fn.Pos(), "no step or claim uses %s; is its name misspelled?", fn.Name()))
		}
	}
	if len(s.invariants)+len(s.theorems) == 0 {
		panic(s.refuse(s.pkg.Scope().Lookup("Lock").Pos(), "Lock has no invariant and no theorem"))
	}
}

func (s *Spec) parse(dir fs.FS) (files []*ast.File, err error) {
	names, err := fs.Glob(dir, "*.go")
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(s.fset, name, text, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		// The compiler may skip a file because of an underscore in its name, as in x_windows.go.
		constrained := strings.Contains(string(text), "//go:build") || strings.Contains(string(text), "+build")
		if strings.Contains(name, "_") || name[0] == '.' || constrained {
			panic(s.refuse(file.Pos(), "the file may have a build constraint"))
		}
		files = append(files, file)
	}
	return files, nil
}

// typeCheck resolves all names. It includes run.go, whose declarations could shadow others. It does
// not load the imports of run.go, so it leaves the errors in that file to the compiler.
func (s *Spec) typeCheck(files []*ast.File) (first error) {
	s.info = &types.Info{
		Types:      map[ast.Expr]types.TypeAndValue{},
		Defs:       map[*ast.Ident]types.Object{},
		Uses:       map[*ast.Ident]types.Object{},
		Selections: map[*ast.SelectorExpr]*types.Selection{},
	}
	config := types.Config{Error: func(err error) {
		if !strings.HasPrefix(err.Error(), runFile+":") {
			first = cmp.Or(first, err)
		}
	}}
	s.pkg, _ = config.Check("spec", s.fset, files, s.info)
	if lock, ok := s.pkg.Scope().Lookup("Lock").(*types.TypeName); ok && !s.inRunFile(lock.Pos()) {
		s.lock, _ = lock.Type().Underlying().(*types.Struct)
	}
	if first == nil && s.lock == nil {
		return fmt.Errorf("the specification must declare a struct Lock outside %s", runFile)
	}
	return first
}

func (s *Spec) inRunFile(at token.Pos) bool {
	return s.fset.PositionFor(at, false).Filename == runFile
}

// primitive returns the name of an object if it is one of the primitives of run.go.
func (s *Spec) primitive(object types.Object) string {
	name := object.Name()
	if fn, ok := object.(*types.Func); ok {
		name = fn.FullName()
	} else if object != s.pkg.Scope().Lookup(name) {
		return ""
	}
	primitives := []string{
		"Quorum", "(spec.Quorum).Has", "spec.every", "spec.all",
		"monitor", "(*spec.monitor).rule", "(*spec.monitor).require",
	}
	if s.inRunFile(object.Pos()) && slices.Contains(primitives, name) {
		return object.Name()
	}
	return ""
}

func (s *Spec) addFile(file *ast.File) {
	for node := range ast.Preorder(file) {
		if name, ok := node.(*ast.Ident); ok && s.info.Uses[name] != nil {
			s.checkUse(name, s.info.Uses[name])
		}
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			s.addFunction(decl)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				s.checkDeclaration(spec)
			}
		}
	}
}

func (s *Spec) addFunction(decl *ast.FuncDecl) {
	fn := &function{Func: s.info.Defs[decl.Name].(*types.Func), body: decl.Body}
	if fn.body == nil {
		panic(s.refuse(fn.Pos(), "a function without a body is not supported"))
	}
	s.checkSignature(fn.Pos(), fn.Signature())
	receiver := fn.Signature().Recv()
	results := fn.Signature().Results()
	if receiver != nil && receiver.Type().String() != "*spec.Lock" {
		panic(s.refuse(fn.Pos(), "the receiver of a method must be *Lock"))
	}
	s.funcs = append(s.funcs, fn)
	claims := map[string]*[]*function{
		"assume":    &s.assumptions,
		"invariant": &s.invariants,
		"theorem":   &s.theorems,
	}
	for prefix, list := range claims {
		if rest, found := strings.CutPrefix(fn.Name(), prefix); found {
			if rest != "" && !token.IsExported(rest) {
				panic(s.refuse(fn.Pos(), "the name is ambiguous, because it starts like the name of a claim"))
			}
			if results.String() != "(bool)" {
				panic(s.refuse(fn.Pos(), "a claim must return an unnamed bool"))
			}
			*list = append(*list, fn)
		}
	}
	if results.Len() == 0 {
		if receiver == nil {
			panic(s.refuse(fn.Pos(), "a function without a result must be a method of *Lock"))
		}
		s.steps = append(s.steps, fn)
	}
}
